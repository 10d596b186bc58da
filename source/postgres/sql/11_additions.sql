-- Early schemas of format 4 lack relay_templates and handoff_claims. Their privileges are also set only once.
DO $$
DECLARE
	owner pg_catalog.regrole := (SELECT proowner FROM pg_catalog.pg_proc WHERE oid = 'nearcache.relay_settle'::pg_catalog.regproc);
BEGIN
	IF pg_catalog.to_regproc('nearcache.relay_templates') IS NOT NULL THEN
		RETURN;
	END IF;

	-- relay_templates lists the templates of the watched tables. A dropped table stays in watches, and is left out.
	CREATE FUNCTION nearcache.relay_templates() RETURNS TABLE (watched text, template text)
	LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $body$
	BEGIN
		PERFORM nearcache.require_relay();
		RETURN QUERY SELECT w.relation::text, unnest(w.templates) FROM nearcache.watches w
		WHERE EXISTS (SELECT FROM pg_class WHERE oid = w.relation OFFSET 0) ORDER BY w.schema_name, w.table_name;
	END $body$;

	GRANT EXECUTE ON FUNCTION nearcache.relay_templates TO PUBLIC;
	EXECUTE pg_catalog.format('ALTER FUNCTION nearcache.relay_templates OWNER TO %s', owner);
	EXECUTE pg_catalog.format('ALTER FUNCTION nearcache.handoff_claims OWNER TO %s', owner);
END $$;

-- Early schemas of format 4 also lack these helpers, which run with the privileges of their caller.
DO $$
DECLARE
	f     pg_catalog.regproc;
	owner pg_catalog.regrole := (
		SELECT proowner FROM pg_catalog.pg_proc WHERE oid = 'nearcache.relay_settle'::pg_catalog.regproc);
BEGIN
	IF pg_catalog.to_regproc('nearcache.column_of') IS NOT NULL THEN
		RETURN;
	END IF;

	-- column_of returns the column that a part of a template names: email for both {email} and {lower(email)}.
	-- A column whose own name is lower(email) comes first.
	CREATE FUNCTION nearcache.column_of(watched regclass, part text) RETURNS text
	LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $body$
		SELECT CASE WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = watched AND attname = part) THEN part
			ELSE coalesce(substring(part FROM '^lower[(](.+)[)]$'), part) END
	$body$;

	FOREACH f IN ARRAY ARRAY[
		'nearcache.column_of',
		'nearcache.ignores_case',
		'nearcache.has_lower_index',
		'nearcache.templates_of',
		'nearcache.merge_templates',
		'nearcache.check_new_template',
		'nearcache.is_pattern'
	] LOOP
		EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', f);
		EXECUTE pg_catalog.format('ALTER FUNCTION %s OWNER TO %s', f, owner);
	END LOOP;
END $$;
