# Alert rules for Prometheus. Thresholds of staleness are for the default MaxStaleness of 1 s: 0.7 of yours, if you chose another.
#
# One cause gives one alert. Each alert names the lines of the node's log that belong to it, and says what to do; docs/observability.md says why.
groups:
  - name: nearcache
    rules:
      - alert: NearcacheRefused
        expr: max by (nearcache_name, instance, server_address, server_port, nearcache_reason) (nearcache_refusals) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "Redis at {{ $labels.server_address }}:{{ $labels.server_port }} refuses what {{ $labels.instance }} asks for: {{ $labels.nearcache_reason }}"
          description: >-
            Redis answers, and does not do what it is asked for. L1 keeps serving. What it does not hold is loaded from the database, by each
            node once in MaxStaleness for each item, and is not stored.
          action: >-
            {{ if eq $labels.nearcache_reason "memory" }}Redis is full (OOM) and evicts nothing. Raise maxmemory, or set maxmemory-policy to
            allkeys-lru; redis-cli --bigkeys shows who fills it.
            {{ else if eq $labels.nearcache_reason "rights" }}The user of Redis lacks an ACL permission (NOPERM): ACL LOG on the server names the command or the
            key, and ACL SETUSER grants it.
            {{ else if eq $labels.nearcache_reason "credentials" }}The password is no longer valid, or the user is gone (WRONGPASS, NOAUTH). Give the
            nodes the new password: Options.Redis.Password, or what AuthCredentialsFn returns.
            {{ else if eq $labels.nearcache_reason "clients" }}The server has maxclients connections. CLIENT LIST shows whose they are; raise maxclients.
            {{ else if eq $labels.nearcache_reason "disk" }}Redis cannot save its data (MISCONF) and stops writes for that: look at the server's disk and
            its log.
            {{ else if eq $labels.nearcache_reason "replicas" }}Fewer replicas are connected than min-replicas-to-write asks for (NOREPLICAS).
            {{ else if eq $labels.nearcache_reason "busy" }}The server runs a long script (BUSY: SCRIPT KILL ends it) or loads its data (LOADING).
            {{ else if eq $labels.nearcache_reason "cluster" }}The cluster is down (CLUSTERDOWN) or a replica has lost its primary: CLUSTER INFO.
            {{ else }}It is nothing that this rule knows.{{ end }}
            The node's log has the words of Redis under "nearcache: Redis refuses", and so has its /ready.

      - alert: NearcacheLinkDown
        expr: >-
          max by (nearcache_name, instance, server_address, server_port) (nearcache_tracking_staleness_seconds{nearcache_role!="replica"}) > 10
          unless on (nearcache_name, instance) nearcache_refusals{nearcache_operation="connect"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has not heard from Redis at {{ $labels.server_address }}:{{ $labels.server_port }} for {{ $value | humanizeDuration }}"
          description: >-
            The tracking connection is down. Reads go on from Redis or the source, as Options.OnDisconnect says, and L1 is not used. Invalidations
            wait on the nodes (nearcache_undelivered_count). If the series has nearcache_role="bus", the server is the broker of Options.Bus.
          action: >-
            The node's log says why, under "tracking: connection is lost" and "tracking: no connection"; its /ready says it too. "connection refused", "EOF": the
            server is gone or restarts. "no reply", "timeout": it hangs, or the network between holds packets back. If all nodes are affected, look at
            the server; if one is, at that node. "NOPERM", "CLIENT TRACKING": an ACL permission, or a proxy.

      - alert: NearcacheStalenessNearBound
        expr: >-
          max by (nearcache_name, instance, server_address, server_port) (avg_over_time(nearcache_tracking_staleness_seconds{nearcache_role!="replica"}[1m])) > 0.7
          and on (nearcache_name, instance, server_address, server_port) nearcache_tracking_staleness_seconds{nearcache_role!="replica"}
          unless max by (nearcache_name, instance, server_address, server_port) (max_over_time(nearcache_tracking_staleness_seconds{nearcache_role!="replica"}[1m])) > 10
          unless sum by (nearcache_name, instance, server_address, server_port) (increase(nearcache_tracking_reconnects_total{nearcache_role!="replica"}[15m])) > 4
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} knows what Redis at {{ $labels.server_address }}:{{ $labels.server_port }} knew {{ $value | humanizeDuration }} ago, in the mean of a minute"
          description: Past MaxStaleness a read waits for a fence. Nothing stale is served, but such reads are as slow as two round trips.
          action: >-
            Redis answers late. Look at the server's latency (redis-cli --latency, SLOWLOG GET) and its processor, then at the node's processor: heartbeats
            wait behind either. If both are idle, the way is long or the network holds packets back. MaxStaleness must be several round trips: raise it if the
            application can do with older values. The log has no line for this, unless "tracking: connection is lost" says "no reply".

      - alert: NearcacheDegraded
        expr: sum by (nearcache_name, instance, server_address, server_port) (nearcache_tracking_mode{nearcache_mode!="tracking", nearcache_role!="replica"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} gets no invalidations from Redis at {{ $labels.server_address }}:{{ $labels.server_port }}"
          description: The server sends no invalidations, and Options.Tracking is Degrade. MaxStaleness is not guaranteed until it does.
          action: >-
            The node's log says why and what to change, under "nearcache: L1 is degraded"; its /ready (Client.HealthHandler) says it too. "NOPERM": the user
            lacks a permission, which ACL SETUSER grants. Otherwise a proxy does not pass pushes on, or the server is too old. Nothing has to be restarted afterwards.

      - alert: NearcacheLinkFlapping
        expr: sum by (nearcache_name, instance, server_address, server_port) (increase(nearcache_tracking_reconnects_total{nearcache_role!="replica"}[15m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost its tracking connection to Redis {{ $value | humanize }} times in 15 minutes"
          description: After each loss, reads go to Redis until L1 has resumed or is refilled.
          action: >-
            The log gives a reason for each loss, under "tracking: connection is lost". "EOF" or "reset": the server or a proxy closes the connection, by
            client-output-buffer-limit, timeout or CLIENT KILL; the server's own log says which. "canary": something between node and server swallows
            pushes. "no reply": the server stalls for longer than RemoteTimeout. "role": a failover.

      - alert: NearcacheReplicaUnused
        expr: max by (nearcache_name, instance, server_address, server_port) (nearcache_tracking_staleness_seconds{nearcache_role="replica"}) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not know how far the replica {{ $labels.server_address }}:{{ $labels.server_port }} is, or it is {{ $value | humanizeDuration }} behind"
          description: The primary is read in its place, so nothing is stale, and the primary has the load that the replica was to take.
          action: >-
            Look at the replica: INFO replication (master_link_status, master_sync_in_progress, the offset against the primary's), then at the
            node's log, which has a reason for each lost connection.

      - alert: NearcacheGaps
        expr: sum by (nearcache_name, instance) (increase(nearcache_flushes_total{nearcache_reason=~"gap|overflow"}[15m])) > 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has missed messages {{ $value | humanize }} times in 15 minutes"
          description: Invalidations were lost on their way, or came faster than the node took them. Everything is loaded anew each time, so nothing is stale.
          action: >-
            gap: look at the broker (dropped connections, trimmed streams, expired queues). overflow: the node is too busy to apply the
            invalidations, or the fleet writes too much: narrow the prefixes.

      - alert: NearcacheFlushedByHand
        expr: sum by (nearcache_name, instance) (increase(nearcache_flushes_total{nearcache_reason="flushall"}[10m])) > 0
        labels:
          severity: info
        annotations:
          summary: "Redis of {{ $labels.instance }} was flushed"
          description: FLUSHALL or FLUSHDB of any database empties L1 on every node.
          action: >-
            Find out who did it: CLIENT LIST has cmd=flushall (or flushdb) as long as the client is connected and idle; SLOWLOG GET has its address if the
            flush was slow. Take +flushall and +flushdb from users who need neither.

      - alert: NearcacheFillsRejected
        expr: >-
          sum by (nearcache_name, instance, nearcache_reason) (rate(nearcache_fills_rejected_total{nearcache_reason=~"invalidated|capacity"}[5m]))
          / on (nearcache_name, instance) group_left
          sum by (nearcache_name, instance) (rate(nearcache_requests_total{nearcache_tier=~"remote|source", nearcache_result=~"hit|negative"}[5m]))
          > 0.2
          and on (nearcache_name, instance) sum by (nearcache_name, instance) (rate(nearcache_requests_total{nearcache_tier="remote"}[5m])) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} throws away {{ $value | humanizePercentage }} of what it fetches ({{ $labels.nearcache_reason }})"
          description: Values are returned to their readers and not kept, so the next read fetches again.
          action: >-
            invalidated: keys are written as often as they are read; cache them elsewhere, or not at all. capacity: L1 is too small or too busy; raise
            MaxBytes. Cache.Explain says of one key why it was not kept.

      - alert: NearcacheHitRatioDropped
        expr: >-
          (
            sum by (job, nearcache_cache) (rate(nearcache_requests_total{nearcache_tier="local", nearcache_result=~"hit|negative|stale"}[5m]))
            / sum by (job, nearcache_cache) (rate(nearcache_requests_total{nearcache_tier="local", nearcache_result!="bypass"}[5m]))
          )
          < 0.8 *
          (
            sum by (job, nearcache_cache) (rate(nearcache_requests_total{nearcache_tier="local", nearcache_result=~"hit|negative|stale"}[1h] offset 5m))
            / sum by (job, nearcache_cache) (rate(nearcache_requests_total{nearcache_tier="local", nearcache_result!="bypass"}[1h] offset 5m))
          )
          and sum by (job, nearcache_cache) (rate(nearcache_requests_total{nearcache_tier="local", nearcache_result!="bypass"}[5m])) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: L1 answers {{ $value | humanizePercentage }} of the reads, a fifth less than in the hour before"
          description: The difference goes to Redis and to the source. Reads while the tracking connection is down do not count here.
          action: >-
            Just deployed, or just reconnected: wait. nearcache_evictions_total for capacity has grown: MaxBytes is too small for what is read now.
            nearcache_invalidations_total has grown: somebody writes these keys in bulk, or NearcacheFlushedByHand fires.

      - alert: NearcacheLoadsFail
        expr: >-
          sum by (job, nearcache_cache, error_type) (rate(nearcache_load_duration_seconds_count{error_type!=""}[1m]))
          / on (job, nearcache_cache) group_left
          sum by (job, nearcache_cache) (rate(nearcache_load_duration_seconds_count[1m]))
          > 0.05
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanizePercentage }} of the loads fail ({{ $labels.error_type }})"
          description: >-
            The source does not answer what neither L1 nor Redis holds. The readers get the error or, with Config.FailSafe, the last good value
            (nearcache_failsafe_served_total).
          action: >-
            It is the loader's own error: look at the source, and at the logs of your program. timeout: Config.LoadTimeout has passed, so the source is slow
            rather than broken. This library logs nothing of it.

      - alert: NearcacheWriterForgets
        expr: >-
          sum by (job, nearcache_cache) (increase(nearcache_shadow_comparisons_total{nearcache_result="different"}[5m])) > 5
          and
          sum by (job, nearcache_cache) (increase(nearcache_shadow_comparisons_total{nearcache_result="different"}[5m]))
          / sum by (job, nearcache_cache) (increase(nearcache_shadow_comparisons_total{nearcache_result=~"same|different"}[5m])) > 0.01
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanize }} answers of 5 minutes were not what the database holds"
          description: Config.Shadow compares a sample of the answers with the loader. Somebody changes the database and does not tell the cache.
          action: >-
            Find the writer: the log has "nearcache: L1 serves what the source no longer holds", with the cache and, with Shadow.LogKeys, the key. Each
            writer must delete the key after it has committed: see docs/operations.md, "Missing invalidations".

      - alert: NearcacheUndecodable
        expr: sum by (job, nearcache_cache) (increase(nearcache_value_undecodable_total[5m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanize }} values in Redis did not decode within 5 minutes"
          description: Each is loaded again and replaced. Two versions of a program that do not read each other's values do that all the time.
          action: >-
            The log says which cache, under "nearcache: a value in Redis does not decode". During a deployment: give the caches a Config.Version. Otherwise
            another program writes under the prefix of this cache, in another form.

      - alert: NearcacheNothingFound
        expr: >-
          sum by (job, nearcache_cache) (increase(nearcache_requests_total{nearcache_tier="remote", nearcache_result="miss"}[5m])) > 50
          unless sum by (job, nearcache_cache) (increase(nearcache_requests_total{nearcache_tier="remote", nearcache_result=~"hit|negative"}[5m])) > 0
          unless sum by (job, nearcache_cache) (increase(nearcache_load_duration_seconds_count[5m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: Redis held nothing for {{ $value | humanize }} reads, and something for none"
          description: The cache has no loader, and nobody writes under its prefix. Its readers are told that there is no such item.
          action: >-
            Compare Config.Prefix with the keys that the writers use (redis-cli --scan --pattern 'prefix*'): one of the two is misspelt, or the writer
            does not run. The log has no line for this.

      - alert: NearcacheInvalidationsWait
        expr: >-
          max by (nearcache_name, instance) (nearcache_undelivered_age_seconds) > 30
          unless on (nearcache_name, instance) max by (nearcache_name, instance) (nearcache_tracking_staleness_seconds{nearcache_role!="replica"}) > 10
          unless on (nearcache_name, instance) nearcache_refusals
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has had pending invalidations for {{ $value | humanizeDuration }}"
          description: Other nodes keep reading old values. The tracking connection is live, so it is the connection for writes that fails.
          action: >-
            The log says why, under "nearcache: invalidations are pending". "deadline exceeded", "i/o timeout": Redis answers reads and holds writes
            back. INFO commandstats has client|pause if somebody has paused them, as a failover by hand does; CLIENT UNPAUSE ends that. The invalidations are
            delivered as soon as Redis takes them: do not end the process before.

      - alert: NearcacheInvalidationsLost
        expr: sum by (nearcache_name, instance) (increase(nearcache_undelivered_lost_total[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has given up {{ $value | humanize }} invalidations"
          description: Too many waited for Redis, of a cache without a loader. Other nodes may read what was overwritten until its TTL ends.
          action: >-
            The log has the prefix, under "nearcache: an invalidation is lost". Write those items again, or delete them, once Redis is back.

      - alert: NearcacheSourceBehind
        expr: >-
          (
            max by (nearcache_name, instance) (nearcache_source_age_seconds) > 30
            or sum by (nearcache_name, instance) (increase(nearcache_source_failures_total[1m])) > 10
          )
          unless on (nearcache_name, instance) max by (nearcache_name, instance) (nearcache_tracking_staleness_seconds{nearcache_role!="replica"}) > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not deliver the database's changes"
          description: A committed change has waited for more than 30 s, or the relay keeps failing. Caches serve old values meanwhile.
          action: >-
            Read "reason" in the node's health. Usually the relay lacks a grant on nearcache.outbox or an ACL permission, or the database is unavailable.
            No change is lost: the relay catches up afterwards.

      - alert: NearcacheSourceIncomplete
        expr: max by (job, nearcache_name) (nearcache_source_problems + nearcache_source_unclaimed) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} ({{ $labels.nearcache_name }}) may miss changes of the database"
          description: A watched table has lost a trigger, or changes wait for a service that runs no relay.
          action: >-
            The node's health has the remedies under "problems". For the rows of nearcache.unclaimed, correct the template, or start a relay
            in the service that caches those keys.

      - alert: NearcacheWrongAnswer
        expr: sum by (nearcache_name, instance, nearcache_cache) (increase(nearcache_verifications_total{nearcache_result="wrong"}[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has served {{ $labels.nearcache_cache }} from L1 that Redis no longer held"
          description: Options.Verify compared a sample with Redis. It was evicted at once; there may be others that were not sampled.
          action: >-
            An invalidation was lost: look for a proxy between node and server, SWAPDB, or a program that changes values that it was given by
            the cache. nearcache_verification_age_seconds says for how long at most.
