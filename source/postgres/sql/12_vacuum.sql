-- VACUUM shortens a table under an exclusive lock. A standby must replay that lock, and cancels a backup that is in its way.
-- So the logged tables that relays write keep their size, unless an administrator has set the option.
--
-- Setting the option blocks no reader or writer, but waits for a running VACUUM. Autovacuum gives way after deadlock_timeout,
-- which is 1 s by default.
DO $$
DECLARE
	t       pg_catalog.regclass;
	timeout CONSTANT pg_catalog.text := pg_catalog.current_setting('lock_timeout');
BEGIN
	PERFORM pg_catalog.set_config('lock_timeout', '2s', true);
	FOR t IN
		SELECT oid FROM pg_catalog.pg_class
		WHERE relnamespace = 'nearcache'::pg_catalog.regnamespace
			AND relname IN ('outbox', 'claims', 'unclaimed', 'returns', 'handoffs', 'sweeps', 'sweep_places', 'watches', 'trigger_versions')
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_options_to_table(reloptions) WHERE option_name = 'vacuum_truncate')
	LOOP
		BEGIN
			EXECUTE pg_catalog.format('ALTER TABLE ONLY %s SET (vacuum_truncate = off)', t);
		EXCEPTION WHEN lock_not_available OR deadlock_detected OR insufficient_privilege THEN
			RAISE WARNING 'nearcache: VACUUM still shortens %, which can cancel a backup on a standby: %', t, SQLERRM
			USING HINT = pg_catalog.format('ALTER TABLE %s SET (vacuum_truncate = off)', t);
		END;
	END LOOP;
	PERFORM pg_catalog.set_config('lock_timeout', timeout, true);
END $$;
