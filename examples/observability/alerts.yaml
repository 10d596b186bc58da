# Alert rules for Prometheus. They need a scrape interval of 60 s or less, so every window holds at least three samples.
# The staleness thresholds assume the default MaxStaleness of 1 s.
#
# One cause gives one alert. Its action names the node's log lines, and says what to do.
groups:
  - name: nearcache
    rules:
      - alert: NearcacheRefused
        expr: max by (nearcache_name, instance, server_address, server_port, nearcache_reason) (nearcache_refusals) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "Redis at {{ $labels.server_address }}:{{ $labels.server_port }} refuses operations of {{ $labels.instance }}: {{ $labels.nearcache_reason }}"
          description: >-
            L1 keeps serving. Misses go to the loader, on each node once per item and MaxStaleness, and Redis does not
            store them.
          action: >-
            {{ if eq $labels.nearcache_reason "memory" }}Redis is full (OOM) and evicts nothing. Raise maxmemory, or set maxmemory-policy to
            volatile-lru; redis-cli --bigkeys shows who fills it.
            {{ else if eq $labels.nearcache_reason "rights" }}The user of Redis lacks an ACL permission (NOPERM): ACL LOG on the server names the command or the
            key, and ACL SETUSER grants it.
            {{ else if eq $labels.nearcache_reason "credentials" }}The password is no longer valid, or the user is gone (WRONGPASS, NOAUTH). Give the
            nodes the new password: Options.Redis.Password, or what AuthCredentialsFn returns.
            {{ else if eq $labels.nearcache_reason "clients" }}The server has maxclients connections. CLIENT LIST shows whose they are; raise maxclients.
            {{ else if eq $labels.nearcache_reason "disk" }}Redis cannot save its data (MISCONF) and stops writes for that: look at the server's disk and
            its log.
            {{ else if eq $labels.nearcache_reason "replicas" }}Fewer replicas are connected than min-replicas-to-write asks for (NOREPLICAS).
            {{ else if eq $labels.nearcache_reason "busy" }}The server runs a long script (BUSY: SCRIPT KILL ends it) or loads its data (LOADING, which has a warning of its own).
            {{ else if eq $labels.nearcache_reason "cluster" }}The cluster is down (CLUSTERDOWN) or a replica has lost its primary: CLUSTER INFO.
            {{ else }}Redis has sent another error.{{ end }}
            The node's health has the error, and so has its log, under
            {{ if eq $labels.nearcache_reason "cluster" }}"nearcache: Redis is loading its data or lacks a primary"{{ else }}"nearcache: Redis refuses"{{ end }}.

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
            The node's log says why, under "tracking: connection is lost" and "tracking: no connection"; its health says it too. "connection refused", "EOF": the
            server is gone or restarts. "no reply", "timeout": it hangs, or the network between holds packets back. If all nodes are affected, look at
            the server; if one is, at that node. "NOPERM", "CLIENT TRACKING": an ACL permission, or a proxy.

      - alert: NearcacheStalenessNearBound
        expr: >-
          max by (nearcache_name, instance, server_address, server_port) (quantile_over_time(0.5, nearcache_tracking_staleness_seconds{nearcache_role!="replica"}[3m])) > 0.7
          and on (nearcache_name, instance, server_address, server_port) nearcache_tracking_staleness_seconds{nearcache_role!="replica"}
          unless max by (nearcache_name, instance, server_address, server_port) (max_over_time(nearcache_tracking_staleness_seconds{nearcache_role!="replica"}[3m])) > 10
          unless sum by (nearcache_name, instance, server_address, server_port) (increase(nearcache_tracking_reconnects_total{nearcache_role!="replica"}[15m])) > 4
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the watermark of {{ $labels.server_address }}:{{ $labels.server_port }} is {{ $value | humanizeDuration }} old (median of 3 minutes)"
          description: Past MaxStaleness a read waits for a fence. Nothing stale is served, but such reads are as slow as two round trips.
          action: >-
            Heartbeats are late. Check the latency of Redis (redis-cli --latency, SLOWLOG GET), its CPU, and the CPU of
            the node. If both are idle, the network is slow. MaxStaleness must cover several round trips: raise it if
            older values are acceptable.

      - alert: NearcacheDegraded
        expr: sum by (nearcache_name, instance, server_address, server_port) (nearcache_tracking_mode{nearcache_mode!="tracking", nearcache_role!="replica"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} gets no invalidations from Redis at {{ $labels.server_address }}:{{ $labels.server_port }}"
          description: The server sends no invalidations, and Options.Tracking is Degrade. MaxStaleness is not guaranteed until it does.
          action: >-
            The node's log says why and what to change, under "nearcache: L1 is degraded"; its health says it too. "NOPERM": the user
            lacks a permission, which ACL SETUSER grants. Otherwise a proxy does not pass pushes on, or the server is too old. Nothing has to be restarted afterwards.

      - alert: NearcacheLinkFlapping
        expr: sum by (nearcache_name, instance, server_address, server_port) (increase(nearcache_tracking_reconnects_total{nearcache_role!="replica"}[15m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost its tracking connection to Redis {{ $value | humanize }} times in 15 minutes"
          description: After each loss, reads go to Redis until L1 is refilled.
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
          summary: "{{ $labels.instance }}: the watermark of the replica {{ $labels.server_address }}:{{ $labels.server_port }} is {{ $value | humanizeDuration }} old"
          description: >-
            The node reads the primary instead. Nothing is stale, but the primary gets more reads.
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
          description: >-
            Invalidations were lost, or arrived faster than the node applied them. L1 was flushed each time, so nothing
            is stale.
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
          summary: "{{ $labels.instance }}: L1 rejects {{ $value | humanizePercentage }} of the fills ({{ $labels.nearcache_reason }})"
          description: Values are returned to their readers and not kept, so the next read fetches again.
          action: >-
            invalidated: keys are written as often as they are read, so consider Client.SetUntracked. capacity: single
            values exceed MaxBytes, and the log names the cache under "nearcache: a value is too large". Cache.Explain
            gives the reason for one key.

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
            After a deployment or a reconnect, wait. If the node's health has "bypassed", somebody has called SetBypass.
            If nearcache_evictions_total grows for capacity or rejected, raise MaxBytes. If it grows for expired, raise
            the TTL. If nearcache_invalidations_total grows for evicted, somebody writes these keys in bulk.

      - alert: NearcacheLoadsFail
        expr: >-
          sum by (job, nearcache_cache, error_type) (rate(nearcache_load_duration_seconds_count{error_type!=""}[3m]))
          / on (job, nearcache_cache) group_left
          sum by (job, nearcache_cache) (rate(nearcache_load_duration_seconds_count[3m]))
          > 0.05
          unless on (job, nearcache_cache) nearcache_load_stuck >= 1000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanizePercentage }} of the loads fail ({{ $labels.error_type }})"
          description: >-
            Readers get the loader's error or, with Config.FailSafe, the last good value.
          action: >-
            Check the source. timeout means Config.LoadTimeout, or a timeout inside your loader.
            canceled means that the readers left before the load ended. If no caller gets the error,
            the log has it under "nearcache: a loader failed". Otherwise see the log of your program.

      - alert: NearcacheLoadsStuck
        expr: max by (nearcache_name, instance, nearcache_cache) (nearcache_load_stuck) >= 1000
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}, {{ $labels.nearcache_cache }}: every miss fails, because {{ $value }} loads are stuck"
          description: The loader or Compute ignores its context. The node starts no further call until some have returned.
          action: >-
            A goroutine dump shows where the calls wait. The node's health names the cache, and its log has
            "did not return after". Restart the node to recover, and pass the context to every call in that function.

      - alert: NearcacheFailSafeServing
        expr: >-
          sum by (job, nearcache_cache) (increase(nearcache_failsafe_served_total[3m])) > 0
          unless on (job, nearcache_cache) (
            sum by (job, nearcache_cache, error_type) (rate(nearcache_load_duration_seconds_count{error_type!=""}[3m]))
            / on (job, nearcache_cache) group_left
            sum by (job, nearcache_cache) (rate(nearcache_load_duration_seconds_count[3m]))
            > 0.05
          )
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanize }} reads got the last good value in 3 minutes"
          description: >-
            Readers get values beyond the bound, and no error. If many loads fail, NearcacheLoadsFail fires instead.
          action: >-
            Loads take longer than FailSafe.SoftTimeout or the deadline of the read, or some keys keep failing. Check
            nearcache_load_duration_seconds, and the log for "nearcache: a loader failed". Cache.Explain gives the
            reason for one key.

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
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanize }} sampled hits differed from the source in 5 minutes"
          description: >-
            Config.Shadow compares some hits with the loader. A writer changes the source without an invalidation.
          action: >-
            Find the writer: the log has "nearcache: L1 serves what the source no longer holds", with the cache and, with Shadow.LogKeys, the key. Each
            writer must delete the key after it has committed: see docs/limits.md#missed-invalidations.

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
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: all {{ $value | humanize }} fetches of the last 5 minutes found no key in Redis"
          description: The cache has no loader, and nobody writes under its prefix. Its readers are told that there is no such item.
          action: >-
            Compare Config.Prefix with the keys that the writers use (redis-cli --scan --pattern 'prefix*'): one of the two is misspelt, or the writer
            does not run. A node that has never found or written an item logs "nearcache: a cache has no loader" once, at level INFO.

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
            If the log has no such line and nearcache_undelivered_count stays small, second deletions keep the queue busy, and
            Redis accepts them. Find out why so many invalidations get a context that has ended.

      - alert: NearcacheInvalidationsPileUp
        expr: >-
          max by (nearcache_name, instance) (nearcache_undelivered_count) > 5000
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} pending invalidations"
          description: >-
            The queue holds up to 500,000 keys or 64 MiB. Beyond that, every cache loses
            invalidations. This alert also fires beside that of an outage.
          action: >-
            Restore Redis or the broker, and pause bulk writers. Keep the process running, because the queue is in its
            memory. The log has the cause under "nearcache: invalidations are pending".

      - alert: NearcacheInvalidationsLost
        expr: sum by (nearcache_name, instance) (increase(nearcache_undelivered_lost_total[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has dropped {{ $value | humanize }} pending invalidations"
          description: >-
            The queue was full. Nodes may read old values until their TTL ends.
          action: >-
            The log has the prefix, under "nearcache: an invalidation is lost". Write those items again, or delete them, once Redis is back.

      - alert: NearcacheSourceBehind
        expr: >-
          (
            max by (nearcache_name, instance) (nearcache_source_age_seconds) > 30
            or sum by (nearcache_name, instance) (increase(nearcache_source_failures_total[3m])) > 30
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

      - alert: NearcacheMirrorBehind
        expr: >-
          max by (nearcache_name, instance, nearcache_cache) (nearcache_mirror_staleness_seconds) > 10
          unless on (nearcache_name, instance) nearcache_tracking_staleness_seconds{nearcache_role!="replica"} > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the mirror {{ $labels.nearcache_cache }} is {{ $value | humanizeDuration }} behind"
          description: >-
            The tracking connection is live, but the mirror is out of sync. Its reads fail, or are stale within its
            StaleLimit.
          action: >-
            The log has the cause under "nearcache: a mirror is out of sync". Usually the mirror exceeds its MaxBytes,
            or the ACL forbids a command (NOPERM).

      - alert: NearcacheMirrorNearLimit
        expr: >-
          max by (nearcache_name, instance, nearcache_cache) (nearcache_mirror_memory_usage_bytes / nearcache_mirror_memory_limit_bytes) > 0.8
          unless on (nearcache_name, instance, nearcache_cache) nearcache_mirror_staleness_seconds > 10
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the mirror {{ $labels.nearcache_cache }} uses {{ $value | humanizePercentage }} of its MaxBytes"
          description: >-
            Past the limit, every Get of the mirror asks Redis, and its other reads fail.
          action: >-
            Raise the mirror's MaxBytes, or delete keys under its prefix.

      - alert: NearcacheMirrorUnreadable
        expr: >-
          max by (job, nearcache_cache) (nearcache_mirror_unreadable) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}, {{ $labels.nearcache_cache }}: {{ $value | humanize }} keys of the mirror are unreadable"
          description: >-
            These keys have another Redis type, or do not decode. Reading them returns an error.
          action: >-
            Correct their writer, or move them out of the mirror's prefix.

      - alert: NearcacheWrongAnswer
        expr: sum by (nearcache_name, instance, nearcache_cache) (increase(nearcache_verifications_total{nearcache_result="wrong"}[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: an L1 entry of {{ $labels.nearcache_cache }} differed from Redis"
          description: >-
            Options.Verify has found and evicted the entry. Entries that were not sampled may be wrong too.
          action: >-
            An invalidation was lost, or a reader has modified a shared value. Look for a proxy between the node and
            Redis, and for SWAPDB. The command nearcache explain checks one key on all nodes.
