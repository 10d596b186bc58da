-- A transaction's changes take effect in their order: see order.go. The origin of a row identifies its transaction.
-- In the outbox that is the lower 32 bits of txid. A row from before upgrade_outbox has only xmin, which differs in
-- each savepoint. A handoff keeps only the time of its statement.

-- outbox_is_current reports whether the outbox has the column txid. It locks no table.
CREATE OR REPLACE FUNCTION nearcache.outbox_is_current() RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'nearcache.outbox'::regclass AND attname = 'txid');
END $$;

-- upgrade_outbox adds the column txid to the outbox and the unclaimed changes, without a rewrite. Writers queue behind
-- its two locks, so it waits only briefly. It returns false after a failure, and the schema works without the column.
CREATE OR REPLACE FUNCTION nearcache.upgrade_outbox() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '125ms' AS $$
BEGIN
	IF NOT nearcache.outbox_is_current() THEN
		ALTER TABLE nearcache.outbox ADD COLUMN IF NOT EXISTS txid bigint; -- existing rows must not get the default
		ALTER TABLE nearcache.outbox ALTER COLUMN txid SET DEFAULT txid_current();
	END IF;
	RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR insufficient_privilege THEN
	RAISE WARNING 'nearcache: the outbox was not upgraded: %', SQLERRM USING HINT = 'SELECT nearcache.upgrade_outbox()';
	RETURN false;
END $$;

-- add_sweep creates a sweep, and records its place among the changes of a transaction. The default is after all
-- changes of the calling transaction. Further repetitions of a repeated sweep get no place, so that relays merge them.
CREATE OR REPLACE FUNCTION nearcache.add_sweep(prefix text, pattern text,
	announced timestamptz DEFAULT pg_catalog.clock_timestamp(), origin bigint DEFAULT NULL, after_id bigint DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
	place nearcache.sweep_places;
BEGIN
	INSERT INTO nearcache.sweeps AS s (prefix, pattern, announced) VALUES ($1, $2, $3)
	RETURNING s.id, s.id, coalesce($4, txid_current() & 4294967295) INTO place.id, place.sweep, place.origin;
	place.keys := hashtextextended($1 || ' ' || $2, 0);
	BEGIN
		place.after_id := coalesce($5, currval('nearcache.outbox_id_seq'));
	EXCEPTION WHEN object_not_in_prerequisite_state THEN -- the session has announced nothing yet
		place.after_id := 0;
	END;
	IF (SELECT count(*) FROM nearcache.sweep_places p WHERE (p.origin, p.keys) = (place.origin, place.keys)) < 2 THEN
		IF $5 IS NULL THEN -- a savepoint may have rolled back the last IDs; the bound is searchedIDs of order.go
			SELECT coalesce(max(o.id), place.after_id) INTO place.after_id
			FROM nearcache.origins('outbox', NULL, ARRAY[place.after_id - 8192], ARRAY[place.after_id]) o
			WHERE o.origin = place.origin;
		END IF;
		INSERT INTO nearcache.sweep_places SELECT place.* ON CONFLICT DO NOTHING;
	END IF;
END $$;

-- relay_add_sweeps turns the prefixes that a relay has taken from the outbox into sweeps.
CREATE OR REPLACE FUNCTION nearcache.relay_add_sweeps(prefixes text[], micros bigint[], origins bigint[], ids bigint[])
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM nearcache.require_relay();
	PERFORM nearcache.add_sweep(prefix, '', to_timestamp(announced / 1e6::float8), origin, id - 1)
	FROM unnest(prefixes, micros, origins, ids) t (prefix, announced, origin, id)
	WHERE prefix <> '' AND EXISTS (SELECT FROM nearcache.claims_overlapping(prefix));
END $$;

-- relay_lease_in_order is relay_lease_sweep for the candidates that wait for no earlier change of their transaction.
CREATE OR REPLACE FUNCTION nearcache.relay_lease_in_order(held bigint[], me text, lease interval, candidates bigint[])
RETURNS TABLE (id bigint, prefix text, pattern text, scopes text[], progress text, is_first boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
	ready bigint[];
BEGIN
	PERFORM nearcache.require_relay();
	ready := ARRAY(
		SELECT unnest(candidates)
		EXCEPT
		SELECT s.id FROM nearcache.sweeps s JOIN nearcache.sweep_places p ON p.id = s.id
		WHERE s.id = ANY (candidates) AND s.service IS NULL AND (
			p.origin IN (SELECT origin FROM nearcache.origins('outbox', NULL, ARRAY[p.after_id - 1], ARRAY[p.after_id]))
			OR EXISTS (
				SELECT FROM nearcache.sweep_places e JOIN nearcache.sweeps earlier ON earlier.id = e.sweep
				WHERE e.origin = p.origin AND e.keys <> p.keys AND (e.after_id, e.id) < (p.after_id, p.id)
					AND nearcache.is_claimed(earlier))));
	SELECT * INTO id, prefix, pattern, scopes, progress, is_first FROM nearcache.relay_lease_sweep(held, me, lease, ready);
	IF FOUND THEN -- the sweep takes the places of those that it has replaced
		UPDATE nearcache.sweep_places SET sweep = relay_lease_in_order.id WHERE ctid = ANY (ARRAY(
			SELECT p.ctid FROM nearcache.sweep_places p
			WHERE p.id = ANY (ready) AND p.keys = hashtextextended(prefix || ' ' || pattern, 0)
				AND NOT EXISTS (SELECT FROM nearcache.sweeps s WHERE s.id = p.sweep)
			FOR UPDATE SKIP LOCKED));
		RETURN NEXT;
	END IF;
END $$;

-- prune_places deletes some places whose sweeps are done.
CREATE OR REPLACE FUNCTION nearcache.prune_places() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	DELETE FROM nearcache.sweep_places WHERE id = ANY (ARRAY(
		SELECT id FROM nearcache.sweep_places p
		WHERE id = ANY (ARRAY(SELECT id FROM nearcache.sweep_places ORDER BY id LIMIT 5000))
			AND NOT EXISTS (SELECT FROM nearcache.sweeps s WHERE s.id = p.sweep OFFSET 0)
		FOR UPDATE SKIP LOCKED));
END $$;

-- origins returns the rows of the outbox, or a relay's handoffs, in some ranges of IDs.
CREATE OR REPLACE FUNCTION nearcache.origins(queue text, held bigint[], afters bigint[], lasts bigint[])
RETURNS TABLE (id bigint, origin bigint, key text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
BEGIN
	IF queue = 'handoffs' THEN
		RETURN QUERY SELECT h.* FROM unnest(afters, lasts) r (after_id, last_id), unnest(held) w, LATERAL (
			SELECT id, (extract(epoch FROM announced) * 1e6)::bigint, key FROM nearcache.handoffs
			WHERE claim = w AND id > after_id AND id <= last_id OFFSET 0) h;
	ELSE -- txid is the outbox's column if that exists, and otherwise the outer null
		RETURN QUERY SELECT o.* FROM unnest(afters, lasts) r (after_id, last_id), CAST(NULL AS bigint) absent (txid), LATERAL (
			SELECT id, coalesce(txid & 4294967295, xmin::text::bigint), key FROM ONLY nearcache.outbox
			WHERE id > after_id AND id <= last_id OFFSET 0) o;
	END IF;
END $$;

-- relay_order describes the rows that a relay is about to take. ids are ascending. afters and lasts are the ranges of
-- lower IDs to search for earlier rows. A row is blocked if its transaction has such a row, or if another relay has
-- locked the transaction's first row. Otherwise the caller gets that lock.
--
-- The family of a key is its longest prefix that is a claim's or a template's.
CREATE OR REPLACE FUNCTION nearcache.relay_order(queue text, held bigint[], ids bigint[], afters bigint[], lasts bigint[])
RETURNS TABLE (id bigint, origin bigint, family text, is_blocked boolean, follows_sweep boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
BEGIN
	PERFORM nearcache.require_relay();
	RETURN QUERY WITH candidate AS MATERIALIZED (
		SELECT * FROM nearcache.origins(queue, held, ARRAY[ids[1] - 1], ARRAY[ids[cardinality(ids)]])
		WHERE (id IN (SELECT unnest(ids))) IS TRUE -- in this form, so that the IDs are hashed
	), free AS MATERIALIZED (
		SELECT origin FROM candidate WHERE (id IN (SELECT nearcache.lock_rows(queue, held, ARRAY(
			SELECT min(id) FROM candidate
			WHERE origin NOT IN (SELECT origin FROM nearcache.origins(queue, held, afters, lasts)) GROUP BY origin)))) IS TRUE
	), known AS MATERIALIZED (
		SELECT prefix FROM nearcache.claims UNION SELECT unnest(prefixes) FROM nearcache.watches
	)
	SELECT c.id, c.origin,
		left(key, (
			SELECT coalesce(max(n), 0) FROM unnest(ARRAY(SELECT DISTINCT length(prefix) FROM known)) n
			WHERE (left(key, n) IN (SELECT prefix FROM known)) IS TRUE)),
		c.origin NOT IN (SELECT origin FROM free),
		coalesce(c.id > s.after_id, false)
	FROM candidate c LEFT JOIN nearcache.first_sweeps(ARRAY(SELECT DISTINCT origin FROM candidate)) s USING (origin)
	ORDER BY c.id;
END $$;

-- lock_rows locks rows of the outbox, or a relay's handoffs. It returns the IDs that no other transaction holds.
CREATE OR REPLACE FUNCTION nearcache.lock_rows(queue text, held bigint[], ids bigint[]) RETURNS SETOF bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
	IF queue = 'handoffs' THEN
		RETURN QUERY SELECT h.id FROM unnest(held) w, unnest(ids) i,
			LATERAL (SELECT id FROM nearcache.handoffs WHERE claim = w AND id = i FOR UPDATE SKIP LOCKED) h;
	ELSE
		RETURN QUERY SELECT id FROM ONLY nearcache.outbox WHERE id = ANY (ids) FOR UPDATE SKIP LOCKED;
	END IF;
END $$;

-- first_sweeps returns the place of each transaction's first unfinished sweep.
CREATE OR REPLACE FUNCTION nearcache.first_sweeps(origins bigint[]) RETURNS TABLE (origin bigint, after_id bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
	RETURN QUERY SELECT p.origin, min(p.after_id) FROM nearcache.sweep_places p
	WHERE p.origin = ANY (origins) AND (SELECT nearcache.is_claimed(s) FROM nearcache.sweeps s WHERE s.id = p.sweep)
	GROUP BY p.origin;
END $$;
