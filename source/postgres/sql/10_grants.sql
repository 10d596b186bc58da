-- The privileges are set once, so that running the script again keeps what an administrator has revoked. announce, announce_prefix,
-- watch and unwatch follow the database's default privileges. The functions granted here check their caller, or run with its privileges.
DO $$
DECLARE
	f     pg_catalog.regprocedure;
	owner pg_catalog.regrole := (SELECT relowner FROM pg_catalog.pg_class WHERE oid = 'nearcache.claims'::pg_catalog.regclass);
BEGIN
	IF pg_catalog.to_regproc('nearcache.schema_format') IS NULL THEN
		GRANT USAGE ON SCHEMA nearcache TO PUBLIC;
		FOR f IN
			SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = 'nearcache'::pg_catalog.regnamespace AND (
				proname LIKE 'relay%' OR proname IN ('must_notify', 'parts', 'spell', 'compile_template', 'generate', 'tree', 'wanted_triggers',
					'owned_triggers', 'define_trigger_function', 'record_watch', 'forget_watch'))
		LOOP
			EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', f);
		END LOOP;
		CREATE FUNCTION nearcache.schema_format() RETURNS integer LANGUAGE sql IMMUTABLE AS 'SELECT 2';
	END IF;
	IF nearcache.schema_format() < 3 THEN
		FOR f IN
			SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = 'nearcache'::pg_catalog.regnamespace AND proname IN ('relay_claim', 'relay_elect',
				'relay_expire', 'relay_lease_sweep', 'relay_look', 'relay_problems', 'relay_prune', 'relay_remove', 'relay_return', 'relay_scan', 'relay_writers')
		LOOP
			EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', f);
		END LOOP;
		CREATE OR REPLACE FUNCTION nearcache.schema_format() RETURNS integer LANGUAGE sql IMMUTABLE AS 'SELECT 3';

		-- If another role runs the upgrade, the functions of format 2 must still be able to use the new objects.
		IF pg_catalog.pg_get_userbyid(owner) <> current_user THEN
			EXECUTE pg_catalog.format('ALTER TABLE nearcache.returns OWNER TO %1$s; ALTER TABLE nearcache.incarnations OWNER TO %1$s', owner);
			FOR f IN
				SELECT oid FROM pg_catalog.pg_proc
				WHERE pronamespace = 'nearcache'::pg_catalog.regnamespace AND pg_catalog.pg_get_userbyid(proowner) = current_user
			LOOP
				EXECUTE pg_catalog.format('ALTER FUNCTION %s OWNER TO %s', f, owner);
			END LOOP;
		END IF;
	END IF;
END $$;
