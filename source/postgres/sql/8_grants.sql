-- The privileges are set once, so that running the script again keeps what an administrator has revoked. announce, announce_prefix,
-- watch and unwatch follow the database's default privileges. The functions granted here check their caller, or run with its privileges.
DO $$
DECLARE
	f pg_catalog.regprocedure;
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
END $$;
