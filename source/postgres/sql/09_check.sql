-- The check of the watched tables finds the changes that fire no trigger. All relays share its result.

-- versions_of identifies the catalog rows of a watched table's triggers. Disabling or enabling a trigger replaces its row.
CREATE OR REPLACE FUNCTION nearcache.versions_of(watched regclass, function_name name) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
	called CONSTANT oid := to_regproc(format('nearcache.%I', function_name));
BEGIN
	RETURN ARRAY(
		SELECT concat_ws(' ', c.oid, t.oid, t.xmin, t.cmin) FROM nearcache.tree(watched) c,
			LATERAL (SELECT oid, xmin, cmin FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = called OFFSET 0) t
		ORDER BY t.oid);
END $$;

-- note_versions records the versions of a table's triggers. If a known one is gone, the trigger may have been disabled
-- meanwhile, and the table gets the file 0: see try_sweep_altered.
CREATE OR REPLACE FUNCTION nearcache.note_versions(watched regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
	known   text[];
	present text[];
BEGIN
	SELECT v.versions, nearcache.versions_of(watched, w.trigger_function) INTO known, present
	FROM nearcache.watches w LEFT JOIN nearcache.trigger_versions v ON v.relation = w.relation WHERE w.relation = watched;
	IF known IS NOT DISTINCT FROM present THEN
		RETURN;
	END IF;
	IF EXISTS ( -- files_of covers the partitions that have left
		SELECT split_part(version, ' ', 1)::oid FROM (SELECT unnest(known) EXCEPT SELECT unnest(present)) gone (version)
		INTERSECT SELECT oid FROM nearcache.tree(watched))
	THEN
		UPDATE nearcache.watches SET files = 0::oid || array_remove(files, 0::oid) WHERE relation = watched;
	END IF;
	INSERT INTO nearcache.trigger_versions AS v VALUES (watched, present)
	ON CONFLICT (relation) DO UPDATE SET versions = present WHERE v.versions = known;
END $$;

-- unrecorded lists the tables that have the triggers of watch, but no row in watches. A dump of the schema alone leaves
-- such tables. A table that was replaced by another one with the same templates is not listed.
CREATE OR REPLACE FUNCTION nearcache.unrecorded() RETURNS TABLE (relation regclass, templates text[])
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT tgrelid::regclass, nearcache.arguments_of(tgargs)
	FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid
	WHERE tgname = 'nearcache_row' AND pronamespace = 'nearcache'::regnamespace AND proname <> 'announce_row'
		AND proname NOT IN (SELECT trigger_function FROM nearcache.watches)
		AND tgrelid NOT IN (SELECT relation::oid FROM nearcache.watches)
		AND (SELECT relpersistence <> 't' FROM pg_class WHERE oid = tgrelid)
		AND NOT EXISTS ( -- not a clone
			SELECT FROM pg_depend WHERE classid = 'pg_trigger'::regclass AND objid = t.oid AND refclassid = classid)
$$;

-- restore_watches records the unrecorded tables. Their past is unknown, so they get the file 0: see try_sweep_altered.
CREATE OR REPLACE FUNCTION nearcache.restore_watches() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	t record;
BEGIN
	FOR t IN SELECT * FROM nearcache.unrecorded() LOOP
		BEGIN
			PERFORM nearcache.record_watch(t.relation, t.templates);
			UPDATE nearcache.watches SET files = 0::oid || files WHERE relation = t.relation;
		EXCEPTION WHEN raise_exception THEN
			NULL; -- the templates no longer fit the table, which check_tables reports
		END;
	END LOOP;
END $$;

-- check_tables is the whole check. It is incomplete if a running migration holds a lock that it needs.
CREATE OR REPLACE FUNCTION nearcache.check_tables(OUT problems text[], OUT is_complete boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET jit = off AS $$
DECLARE
	watched regclass;
BEGIN
	is_complete := true;
	BEGIN
		PERFORM nearcache.restore_watches();
		DELETE FROM nearcache.trigger_versions WHERE relation NOT IN (SELECT relation::oid FROM nearcache.watches);
	EXCEPTION WHEN lock_not_available THEN
		is_complete := false;
	END;
	FOR watched IN SELECT relation FROM nearcache.watches WHERE relation <> 0 LOOP
		BEGIN
			PERFORM nearcache.note_versions(watched);
		EXCEPTION WHEN lock_not_available THEN
			is_complete := false;
		END;
	END LOOP;
	is_complete := nearcache.try_sweep_altered() AND is_complete;
	problems := nearcache.problem_texts() || ARRAY(
		SELECT format('the watched table %s is not checked since a restore: SELECT nearcache.watch(%1$L, %s)',
			relation, (SELECT string_agg(quote_literal(t), ', ') FROM unnest(templates) t))
		FROM nearcache.unrecorded() LIMIT 100);
	IF NOT nearcache.outbox_is_current() THEN
		problems := problems || text 'the outbox keeps no order across savepoints: SELECT nearcache.upgrade_outbox()';
	END IF;
END $$;

-- catalog_digest changes with each row that check_tables depends on, and costs far less than that check.
CREATE OR REPLACE FUNCTION nearcache.catalog_digest() RETURNS numeric
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	RETURN (SELECT sum(hashoidextended(id, version::text::bigint)) FROM (
		SELECT oid, xmin FROM pg_trigger WHERE starts_with(tgname, 'nearcache_')
		UNION ALL SELECT oid, xmin FROM pg_class WHERE relkind IN ('r', 'p', 'f') AND relpersistence <> 't'
		UNION ALL SELECT inhrelid, xmin FROM pg_inherits
		UNION ALL SELECT oid, xmin FROM pg_namespace WHERE NOT starts_with(nspname, 'pg_')
		UNION ALL SELECT srrelid, xmin FROM pg_subscription_rel
		UNION ALL SELECT seqrelid, xmin FROM pg_sequence WHERE seqcache > 1
		UNION ALL SELECT relation::oid, xmin FROM nearcache.watches
		UNION ALL SELECT a.* FROM nearcache.watches, unnest(column_names) c,
			LATERAL (SELECT attrelid, xmin FROM pg_attribute WHERE attrelid = relation AND attname = c OFFSET 0) a
	) catalog_rows (id, version));
END $$;

-- relay_check returns the problems of the watched tables. It reuses another relay's result of the last second.
-- Otherwise it compares the digest, and checks the tables if that has changed, or at least every five minutes.
CREATE OR REPLACE FUNCTION nearcache.relay_check(me text) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	latest  nearcache.checks;
	present numeric;
	result  record;
BEGIN
	PERFORM nearcache.require_relay();
	SELECT * INTO latest FROM nearcache.checks;
	IF latest.relay <> me AND clock_timestamp() - latest.compared BETWEEN '0' AND '1 second' THEN
		RETURN latest.problems;
	ELSIF NOT pg_try_advisory_xact_lock(1852137842, 'nearcache.checks'::regclass::oid::int4) THEN
		RETURN latest.problems;
	END IF;
	present := nearcache.catalog_digest(); -- before the check, so that the next call sees a change during the check
	IF present IS DISTINCT FROM latest.digest OR latest.checked < now() - interval '5 minutes' THEN
		result := nearcache.check_tables();
		latest.problems := result.problems;
		latest.digest := CASE WHEN result.is_complete THEN present END;
		latest.checked := now();
	END IF;
	PERFORM nearcache.prune_places();
	DELETE FROM nearcache.checks;
	INSERT INTO nearcache.checks VALUES (me, clock_timestamp(), latest.checked, latest.digest, latest.problems);
	RETURN latest.problems;
END $$;
