-- The schema of nearcache, format 2. The script may be run again at any time. It then locks no table against readers or writers.
--
-- Every function sets its search_path, or qualifies each name. SECURITY DEFINER functions run no code that another role can define.
-- Each of them checks its caller, except the triggers, announce, announce_prefix and problems, which the EXECUTE privilege guards.
CREATE SCHEMA IF NOT EXISTS nearcache;

-- The keys of committed changes, until a relay has invalidated them. Relays of format 1 read this table, so its columns never change.
CREATE TABLE IF NOT EXISTS nearcache.outbox (
	id        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	key       text NOT NULL,
	prefix    boolean NOT NULL DEFAULT false, -- everything that begins with the key has changed
	announced timestamptz NOT NULL DEFAULT clock_timestamp(),
	CHECK (prefix OR key <> '')
);

-- The prefixes that clients cache. Relays register and renew their clients' claims, and delete no key outside all claims.
-- For a service without a relay: INSERT INTO nearcache.claims (prefix) VALUES ('cart:');
CREATE TABLE IF NOT EXISTS nearcache.claims (
	id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	prefix  text COLLATE "C" NOT NULL CHECK (prefix <> ''),
	kind    text NOT NULL DEFAULT '', -- unless empty, only a relay with this claim can invalidate the keys completely
	renewed timestamptz NOT NULL DEFAULT 'infinity',
	UNIQUE (prefix, kind)
);

-- Changes that no claim covers. They return to the outbox when a claim appears. The table inherits from the outbox so that relays
-- of format 1, which register no claims, still find the changes of their own caches.
CREATE TABLE IF NOT EXISTS nearcache.unclaimed (
	parked    timestamptz NOT NULL DEFAULT clock_timestamp(),
	duplicate boolean NOT NULL DEFAULT false, -- of a sweep, for relays of format 1 only
	PRIMARY KEY (id),
	UNIQUE (parked, id)
) INHERITS (nearcache.outbox);

-- Keys that one relay has taken, and that a relay with another claim must invalidate, too.
CREATE TABLE IF NOT EXISTS nearcache.handoffs (
	claim     bigint NOT NULL,
	id        bigint GENERATED ALWAYS AS IDENTITY,
	key       text NOT NULL,
	announced timestamptz NOT NULL,
	PRIMARY KEY (claim, id)
);

-- Deletions of many keys, such as after TRUNCATE. Relays work on them in steps, outside any transaction.
CREATE TABLE IF NOT EXISTS nearcache.sweeps (
	id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	prefix       text NOT NULL CHECK (prefix <> ''),
	pattern      text NOT NULL DEFAULT '', -- a regular expression in RE2's syntax that the keys match
	claim        bigint,                   -- only a relay with this claim takes the sweep
	announced    timestamptz NOT NULL DEFAULT clock_timestamp(),
	progress     text NOT NULL DEFAULT '', -- the SCAN cursors
	relay        text,                     -- that made the last step
	service      bigint[],                 -- that relay's claims; null until the sweep starts
	leased_until timestamptz NOT NULL DEFAULT '-infinity'
);

-- The one relay of each service that polls the outbox at short intervals.
CREATE UNLOGGED TABLE IF NOT EXISTS nearcache.pollers (
	service      text PRIMARY KEY,
	relay        text NOT NULL,
	leased_until timestamptz NOT NULL
);

-- The watched tables. The name finds a table that was replaced, and the OID one that was renamed.
CREATE TABLE IF NOT EXISTS nearcache.watches (
	schema_name      name NOT NULL,
	table_name       name NOT NULL,
	relation         regclass NOT NULL,
	templates        text[] NOT NULL,
	trigger_function name NOT NULL,
	column_names     name[] NOT NULL, -- of the keys
	column_types     text[] NOT NULL,
	prefixes         text[] NOT NULL, -- with patterns: the keys of each template
	patterns         text[] NOT NULL,
	files            oid[] NOT NULL,  -- see files_of
	PRIMARY KEY (schema_name, table_name)
);

-- caller returns the role that called a SECURITY DEFINER function from SQL.
CREATE OR REPLACE FUNCTION nearcache.caller() RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(nullif(current_setting('role'), 'none')::name, session_user)
$$;

-- must_notify reports whether a relay of format 1 holds its advisory lock, and so waits for NOTIFY. Later relays poll, because NOTIFY
-- serializes commits and makes PREPARE TRANSACTION fail. The function has no SET clause so that it is inlined.
CREATE OR REPLACE FUNCTION nearcache.must_notify() RETURNS boolean
LANGUAGE sql AS $$
	SELECT CASE WHEN pg_catalog.current_setting('max_prepared_transactions') OPERATOR(pg_catalog.=) '0'
		THEN NOT pg_catalog.pg_try_advisory_xact_lock_shared(1852137842, 'nearcache.outbox'::pg_catalog.regclass::pg_catalog.oid::pg_catalog.int4)
		ELSE false END
$$;

-- announce tells the caches that items have changed, if and when the calling transaction commits. It takes keys as Redis knows them.
CREATE OR REPLACE FUNCTION nearcache.announce(VARIADIC keys text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	INSERT INTO nearcache.outbox (key) SELECT DISTINCT key COLLATE "C" FROM unnest(keys) key WHERE key COLLATE "C" <> '';
	IF nearcache.must_notify() THEN PERFORM pg_notify('nearcache', ''); END IF;
END $$;

-- announce_prefix tells the caches that everything whose key begins with a prefix has changed.
CREATE OR REPLACE FUNCTION nearcache.announce_prefix(prefix text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF announce_prefix.prefix = '' THEN
		RAISE EXCEPTION 'nearcache: an empty prefix is that of every key of the server'
			USING HINT = 'Name the prefix of a cache, as in user:';
	END IF;
	INSERT INTO nearcache.outbox (key, prefix) VALUES (announce_prefix.prefix, true);
	IF nearcache.must_notify() THEN PERFORM pg_notify('nearcache', ''); END IF;
END $$;

-- claims_overlapping returns the claims that share a key with a prefix.
CREATE OR REPLACE FUNCTION nearcache.claims_overlapping(prefix text) RETURNS SETOF nearcache.claims
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT * FROM nearcache.claims c WHERE starts_with($1, c.prefix) OR starts_with(c.prefix, $1)
$$;

-- announce_template announces every key of a template. Relays of format 1 know no patterns. While no other relay claims the keys, they
-- get the prefix instead, but only of a template that ends with its only column.
CREATE OR REPLACE FUNCTION nearcache.announce_template(prefix text, pattern text, prefix_suffices boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	INSERT INTO nearcache.sweeps (prefix, pattern) VALUES ($1, $2);
	IF prefix_suffices AND NOT EXISTS (SELECT FROM nearcache.claims_overlapping($1)) THEN
		INSERT INTO nearcache.unclaimed (id, key, prefix, duplicate) VALUES (nextval(pg_get_serial_sequence('nearcache.outbox', 'id')), $1, true, true);
		IF nearcache.must_notify() THEN PERFORM pg_notify('nearcache', ''); END IF;
	END IF;
END $$;

-- parts splits a template such as 'user:{id}' into its parts. Braces that belong to the key are written twice.
CREATE OR REPLACE FUNCTION nearcache.parts(template text, OUT part text, OUT is_column boolean) RETURNS SETOF record
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	token text;
	read  text := '';
BEGIN
	FOR token IN SELECT match[1] FROM regexp_matches(template, '(\{\{|\}\}|\{[^{}]+\}|[^{}]+)', 'g') match LOOP
		read := read || token;
		is_column := token ~ '^\{[^{]';
		part := CASE WHEN is_column THEN substr(token, 2, length(token) - 2) WHEN token IN ('{{', '}}') THEN left(token, 1) ELSE token END;
		RETURN NEXT;
	END LOOP;
	IF read <> template OR template = '' THEN
		RAISE EXCEPTION 'nearcache: the template % is not valid', quote_literal(template)
			USING HINT = 'Write the columns of the key in braces, as in user:{id}, and braces of the key itself twice.';
	END IF;
END $$;

-- announce_row is the trigger function of format 1. It serves tables that upgrade has not yet converted, and triggers written by hand.
-- Its arguments are templates. It announces only SQL's spelling of a key, and the whole prefix after TRUNCATE.
CREATE OR REPLACE FUNCTION nearcache.announce_row() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET timezone = 'UTC' SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET bytea_output = 'hex' SET extra_float_digits = 1 AS $$
DECLARE
	template text;
	key_of   text;
	before   text;
	after    text;
	known    boolean;
	p        record;
BEGIN
	FOREACH template IN ARRAY TG_ARGV LOOP
		known := TG_OP <> 'TRUNCATE';
		IF known THEN
			SELECT 'SELECT ' || string_agg(CASE WHEN is_column THEN format('($1).%I::text', part) ELSE quote_literal(part) END, ' || ')
			INTO key_of FROM nearcache.parts(template);
			before := NULL;
			after := NULL;
			BEGIN
				IF TG_OP <> 'INSERT' THEN EXECUTE key_of INTO before USING OLD; END IF;
				IF TG_OP <> 'DELETE' THEN EXECUTE key_of INTO after USING NEW; END IF;
			EXCEPTION WHEN undefined_column THEN -- the table was altered, and its writers must not suffer
				known := false;
				RAISE WARNING 'nearcache: every change of the table % invalidates all items of the template %: %', TG_RELID::regclass, quote_literal(template), SQLERRM
					USING HINT = 'Call nearcache.watch with templates that name the columns of now.';
			END;
		END IF;
		IF known THEN
			PERFORM nearcache.announce(before, after);
		ELSE
			before := '';
			FOR p IN SELECT * FROM nearcache.parts(template) LOOP
				EXIT WHEN p.is_column;
				before := before || p.part;
			END LOOP;
			PERFORM nearcache.announce_prefix(before);
		END IF;
	END LOOP;
	RETURN NULL;
END $$;

-- spell describes how a column appears in a key. texts are SQL expressions over the column's text %1$s: first that of a cast to text,
-- and then that of the column's Go type, if it differs. pattern is a regular expression for them all.
--
-- Trigger functions run with the privileges of this schema's owner. So they use no cast, which the owner of a type could define.
-- They call the type's output function through concat, and rewrite its result. No value and no later change of the type makes that fail.
CREATE OR REPLACE FUNCTION nearcache.spell(watched regclass, column_name text,
	OUT texts text[], OUT pattern text, OUT may_need_escapes boolean, OUT needs_settings boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	base      regtype;
	generated "char";
BEGIN
	SELECT atttypid, attgenerated INTO base, generated FROM pg_attribute
	WHERE attrelid = watched AND attname = column_name AND attnum > 0 AND NOT attisdropped;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'nearcache: the table % has no column %', watched, quote_ident(column_name)
			USING HINT = 'Name the columns of the key in braces, spelled as the table spells them.';
	ELSIF generated = 'v' THEN
		RAISE EXCEPTION 'nearcache: the column % of the table % is virtual, so triggers cannot read it', quote_ident(column_name), watched
			USING HINT = 'Declare the column as GENERATED ALWAYS AS (...) STORED.';
	END IF;
	WHILE (SELECT typtype = 'd' FROM pg_type WHERE oid = base) LOOP
		base := (SELECT typbasetype FROM pg_type WHERE oid = base);
	END LOOP;

	texts := ARRAY['%1$s'];
	pattern := '.*';
	may_need_escapes := true;
	needs_settings := false;
	CASE
	WHEN base = ANY ('{int2,int4,int8,oid}'::regtype[]) THEN
		pattern := '-?[0-9]+';
		may_need_escapes := false;
	WHEN base = 'uuid'::regtype THEN
		pattern := '[-0-9a-f]{36}';
		may_need_escapes := false;
	WHEN base = 'bool'::regtype THEN
		texts := ARRAY[$e$CASE %1$s WHEN 't' THEN 'true' WHEN 'f' THEN 'false' ELSE %1$s END$e$];
		pattern := '(?:true|false)';
		may_need_escapes := false;
	WHEN base = 'numeric'::regtype THEN -- Go's integers and decimals have no trailing zeros
		texts := texts || $e$CASE WHEN strpos(%1$s, '.') > 0 THEN rtrim(rtrim(%1$s, '0'), '.') ELSE %1$s END$e$::text;
		pattern := '(?:-?[0-9.]+|NaN|-?Infinity)';
		may_need_escapes := false;
	WHEN base = ANY ('{date,timestamp,timestamptz}'::regtype[]) THEN -- time.Time in UTC, as RFC 3339
		texts := texts || CASE base
			WHEN 'date'::regtype THEN $e$(%1$s || 'T00:00:00Z')$e$
			WHEN 'timestamp'::regtype THEN $e$(replace(%1$s, ' ', 'T') || 'Z')$e$
			ELSE $e$replace(replace(%1$s, ' ', 'T'), '+00', 'Z')$e$ END;
		pattern := '(?:[0-9]{4,}-[0-9]{2}-[0-9]{2}(?:[ T][0-9]{2}(?:(?::|%3A)[0-9]{2}){2}(?:[.][0-9]+)?(?:[+]00|Z)?)?(?: BC)?|-?infinity)';
		needs_settings := true;
	WHEN base = 'bpchar'::regtype THEN -- the cast drops the padding, and a driver keeps it
		texts := $e$rtrim(%1$s)$e$::text || texts;
	WHEN base = 'inet'::regtype THEN -- the cast is netip.Prefix, and the output of a single host is netip.Addr
		texts := $e$(%1$s || CASE WHEN strpos(%1$s, '/') > 0 THEN '' WHEN strpos(%1$s, ':') > 0 THEN '/128' ELSE '/32' END)$e$::text || texts;
		pattern := '(?:[0-9a-f.:/]|%3A)+';
	WHEN base = ANY ('{text,varchar,name,"\"char\"",cidr}'::regtype[]) OR (SELECT typtype = 'e' FROM pg_type WHERE oid = base) THEN
		NULL;
	ELSE
		needs_settings := true;
	END CASE;
	IF EXISTS (SELECT FROM pg_cast JOIN pg_type t ON t.oid = castsource
		WHERE castsource = base AND casttarget = 'text'::regtype AND castmethod = 'f' AND t.typnamespace <> 'pg_catalog'::regnamespace)
	THEN
		RAISE EXCEPTION 'nearcache: the type % of the column % has its own cast to text, which triggers do not run', base, quote_ident(column_name)
			USING HINT = 'Add a stored generated column of type text, and name that column in the template.';
	END IF;
END $$;

-- compile_template translates a template. keys are SQL expressions over the row %1$s, one for each spelling of the key: any of spell's
-- texts for each column, either unchanged or escaped as NewKeyed escapes the fields of a struct.
CREATE OR REPLACE FUNCTION nearcache.compile_template(watched regclass, template text,
	OUT keys text[], OUT prefix text, OUT pattern text, OUT prefix_suffices boolean, OUT needs_settings boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	p       record;
	s       record;
	field   text;
	fields  text[] := '{}';
	texts   text[];
	plain   text[] := ARRAY[$e$''$e$];
	escaped text[] := plain;
BEGIN
	prefix := '';
	pattern := '(?s)^';
	needs_settings := false;
	FOR p IN SELECT * FROM nearcache.parts(template) LOOP
		prefix_suffices := p.is_column AND fields = '{}';
		IF NOT p.is_column THEN
			prefix := prefix || CASE WHEN fields = '{}' THEN p.part ELSE '' END;
			pattern := pattern || regexp_replace(p.part, E'[][\\\\.+*?()|{}^$]', E'\\\\\\&', 'g');
			field := ' || ' || replace(quote_literal(p.part), '%', '%%');
			plain := ARRAY(SELECT k || field FROM unnest(plain) k);
			escaped := ARRAY(SELECT k || field FROM unnest(escaped) k);
			CONTINUE;
		END IF;
		s := nearcache.spell(watched, p.part);
		pattern := pattern || s.pattern;
		needs_settings := needs_settings OR s.needs_settings;
		field := '%1$s.' || replace(quote_ident(p.part), '%', '%%');
		fields := fields || field;
		texts := ARRAY(SELECT format(t, '(concat(' || field || ') COLLATE "C")') FROM unnest(s.texts) t);
		plain := ARRAY(SELECT k || ' || ' || t FROM unnest(plain) k, unnest(texts) t);
		IF s.may_need_escapes THEN
			texts := ARRAY(SELECT 'replace(replace(' || t || $e$, '%%', '%%25'), ':', '%%3A')$e$ FROM unnest(texts) t);
		END IF;
		escaped := ARRAY(SELECT k || ' || ' || t FROM unnest(escaped) k, unnest(texts) t);
		IF cardinality(plain) > 16 THEN
			RAISE EXCEPTION 'nearcache: the template % has more than four columns that SQL and Go spell differently', quote_literal(template)
				USING HINT = 'Add a stored generated column of type text with the key, and name that column in the template.';
		END IF;
	END LOOP;
	IF coalesce(prefix, '') = '' THEN
		RAISE EXCEPTION 'nearcache: the template % begins with a column', quote_nullable(template)
			USING HINT = 'Begin with the prefix of the cache, as in user:{id}.';
	END IF;
	pattern := pattern || '$';
	keys := ARRAY(SELECT DISTINCT k COLLATE "C" FROM unnest(plain || escaped) k ORDER BY 1);
	IF fields <> '{}' THEN -- a key with a null column is left out
		keys := ARRAY(SELECT 'CASE num_nulls(' || array_to_string(fields, ', ') || ') WHEN 0 THEN ' || k || ' END' FROM unnest(keys) k);
	END IF;
END $$;

-- generate returns the name and the definition of the trigger function for some templates. The name is a hash of the definition.
-- The function serves row, statement and TRUNCATE triggers, and its SQL is planned once per session.
--
-- Only the evaluation of OLD and NEW runs in a block with an exception handler. It writes nothing, so it takes no subtransaction ID.
-- In a statement trigger OLD and NEW are null, and evaluating them shows whether the columns still exist.
CREATE OR REPLACE FUNCTION nearcache.generate(watched regclass, templates text[], OUT function_name name, OUT definition text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	template text;
	t        record;
	body     text := '';
	settings text := '';
BEGIN
	IF coalesce(cardinality(templates), 0) = 0 OR array_position(templates, NULL) IS NOT NULL THEN
		RAISE EXCEPTION 'nearcache: a template of the table % is missing or null', watched
			USING HINT = 'Name at least one key, as in user:{id}.';
	END IF;
	FOREACH template IN ARRAY templates LOOP
		t := nearcache.compile_template(watched, template);
		IF t.needs_settings THEN
			settings := $e$ SET timezone = 'UTC' SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET bytea_output = 'hex' SET extra_float_digits = 1$e$;
		END IF;
		SELECT body || format($block$
	BEGIN
		keys := ARRAY[%1$s, %2$s];
	EXCEPTION WHEN undefined_column OR datatype_mismatch THEN -- the table was altered, and its writers must not fail
		BEGIN
			EXECUTE %3$L INTO keys USING OLD, NEW;
		EXCEPTION WHEN undefined_column THEN
			keys := NULL;
			RAISE WARNING 'nearcache: every change of the table %% invalidates all keys of the template %%: %%', TG_RELID::regclass, %4$L, SQLERRM
				USING HINT = 'Call nearcache.watch with the current names of the columns.';
		END;
	END;
	IF keys IS NULL OR TG_OP = 'TRUNCATE' THEN
		PERFORM nearcache.announce_template(%5$L, %6$L, %7$L);
	ELSIF TG_LEVEL = 'ROW' THEN
		FOR i IN 1 .. cardinality(keys) LOOP
			IF keys[i] IS NOT NULL AND array_position(keys, keys[i]) = i THEN
				INSERT INTO nearcache.outbox (key, announced) VALUES (keys[i], statement_timestamp());
			END IF;
		END LOOP;
	ELSIF TG_OP = 'UPDATE' THEN
		%8$s (%9$s UNION ALL %10$s) %11$s
	ELSIF TG_OP = 'INSERT' THEN
		%8$s (%10$s) %11$s
	ELSE
		%8$s (%9$s) %11$s
	END IF;$block$,
			string_agg(format(k, 'OLD'), ', '), string_agg(format(k, 'NEW'), ', '),
			'SELECT ARRAY[' || string_agg(format(k, '($1)') || ', ' || format(k, '($2)'), ', ') || ']',
			template, t.prefix, t.pattern, t.prefix_suffices,
			'INSERT INTO nearcache.outbox (key, announced) SELECT k, statement_timestamp() FROM',
			string_agg('SELECT ' || format(k, 'r') || ' FROM old_rows r', ' UNION ALL '),
			string_agg('SELECT ' || format(k, 'r') || ' FROM new_rows r', ' UNION ALL '),
			'changed (k) GROUP BY k HAVING count(k) > 0;')
		INTO body FROM unnest(t.keys) k;
	END LOOP;
	-- A session keeps the plan of its first statement. After a large one, JIT would compile it again for every single row.
	definition := format($e$RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off%s AS %L$e$, settings,
		format($body$
DECLARE
	keys text[];
BEGIN%s
	IF nearcache.must_notify() THEN PERFORM pg_notify('nearcache', ''); END IF;
	RETURN NULL;
END $body$, body));
	function_name := 'announce_' || left(encode(sha256(convert_to(definition, 'UTF8')), 'hex'), 32);
END $$;

-- tree returns a table with its partitions and inheritance children, at any depth. It takes no lock.
CREATE OR REPLACE FUNCTION nearcache.tree(root regclass) RETURNS SETOF pg_catalog.pg_class
LANGUAGE sql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp AS $$
	WITH RECURSIVE member (id) AS (SELECT root::oid UNION SELECT inhrelid FROM pg_inherits JOIN member ON inhparent = id)
	SELECT * FROM pg_class WHERE oid = ANY (ARRAY(SELECT id FROM member)) AND (oid = root OR relpersistence <> 't')
$$;

-- wanted_triggers lists the triggers that watching a table needs, beside those that exist. clause is null for a trigger that
-- PostgreSQL clones to a partition. The names on descendants have a suffix, because each of them can also be watched itself.
--
-- Statement triggers are several times cheaper, but fire only on the table that a statement names. So a row trigger covers the rest:
--   - On a plain table and its inheritance children, it fires only for logical replication, once enabled for that, and after ATTACH PARTITION.
--   - On a partitioned table, PostgreSQL clones it to new partitions. It yields, by being disabled, once watch has given them statement triggers.
--   - It is the only one in a tree with an outside parent, or with foreign tables, which transition tables do not support.
CREATE OR REPLACE FUNCTION nearcache.wanted_triggers(watched regclass, function_name name)
RETURNS TABLE (relation regclass, trigger_name name, clause text, is_current boolean, state "char", is_optional boolean, yields boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	WITH member AS MATERIALIZED (
		SELECT c.oid::regclass AS id, c.relkind, c.oid <> watched AND c.relispartition AS cloned,
			CASE WHEN c.oid = watched THEN '' ELSE '_' || right(function_name, 5) END AS suffix,
			NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid
				AND (starts_with(tgname, 'nearcache_truncate_') OR tgname = 'nearcache_row' AND tgenabled = 'D')) AS is_new
		FROM nearcache.tree(watched) c
	), shape AS MATERIALIZED (
		SELECT CASE -- the condition of the row trigger; null if there are no statement triggers
			WHEN EXISTS (SELECT FROM member WHERE relkind = 'f') THEN NULL
			WHEN EXISTS (SELECT FROM member JOIN pg_inherits ON inhrelid = id WHERE inhparent NOT IN (SELECT id::oid FROM member)) THEN NULL
			WHEN relkind = 'r' THEN $e$ WHEN (current_setting('session_replication_role') = 'replica' OR pg_partition_root(%L) IS NOT NULL)$e$
			ELSE ' WHEN (true)'
		END AS guard
		FROM member WHERE id = watched
	), wanted AS (
		SELECT id, w.clause, ('nearcache_' || event || CASE WHEN event = 'row' AND cloned THEN '' ELSE suffix END)::name AS name,
			event = 'row' AND guard IS NOT NULL AS is_guarded,
			cloned AND event <> 'row' AND (is_new OR event = 'truncate') AS is_optional,
			cloned AND event = 'row' AND guard IS NOT NULL AND relkind = 'r' AS yields
		FROM shape, member, LATERAL (VALUES
			('row', true, CASE WHEN NOT cloned THEN 'AFTER INSERT OR UPDATE OR DELETE ON ' || id || ' FOR EACH ROW' || format(coalesce(guard, ''), id) END),
			('truncate', relkind <> 'f' OR current_setting('server_version_num')::int >= 160000, 'AFTER TRUNCATE ON ' || id || ' FOR EACH STATEMENT'),
			('insert', guard IS NOT NULL, 'AFTER INSERT ON ' || id || ' REFERENCING NEW TABLE new_rows FOR EACH STATEMENT'),
			('update', guard IS NOT NULL, 'AFTER UPDATE ON ' || id || ' REFERENCING OLD TABLE old_rows NEW TABLE new_rows FOR EACH STATEMENT'),
			('delete', guard IS NOT NULL, 'AFTER DELETE ON ' || id || ' REFERENCING OLD TABLE old_rows FOR EACH STATEMENT')
		) w (event, applies, clause)
		WHERE applies
	)
	SELECT w.id, w.name, w.clause, coalesce(p.proname = function_name AND (t.tgqual IS NOT NULL) = w.is_guarded, false), t.tgenabled, w.is_optional, w.yields
	FROM wanted w
	LEFT JOIN pg_trigger t ON t.tgrelid = w.id AND t.tgname = w.name
	LEFT JOIN pg_proc p ON p.oid = t.tgfoid AND p.pronamespace = 'nearcache'::regnamespace
$$;

-- owned_triggers lists the triggers that watch has created for a table.
CREATE OR REPLACE FUNCTION nearcache.owned_triggers(watched regclass) RETURNS TABLE (relation regclass, trigger_name name)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	WITH own AS (
		SELECT * FROM pg_trigger
		WHERE tgrelid = watched AND tgname IN ('nearcache_row', 'nearcache_truncate', 'nearcache_insert', 'nearcache_update', 'nearcache_delete')
	)
	SELECT watched, tgname FROM own
	UNION ALL
	SELECT c.oid::regclass, t.tgname FROM nearcache.tree(watched) c JOIN pg_trigger t ON t.tgrelid = c.oid
	WHERE c.oid <> watched AND t.tgname ~ '^nearcache_(row|truncate|insert|update|delete)_[0-9a-f]{5}$' AND t.tgfoid IN (SELECT tgfoid FROM own)
$$;

-- files_of identifies the storage of a tree. No trigger fires when a partition is dropped, detached or attached, or when one is truncated
-- that is younger than the last watch. Each of these changes the result, which relays compare with watches.files.
CREATE OR REPLACE FUNCTION nearcache.files_of(watched regclass) RETURNS TABLE (relation oid, file oid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT c.oid, CASE WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND starts_with(tgname, 'nearcache_truncate'))
		OR c.oid = watched THEN c.oid ELSE c.relfilenode END
	FROM nearcache.tree(watched) c WHERE c.relkind = 'r'
$$;

-- define_trigger_function creates the function that generate describes, for a caller that may call watch.
-- It also notes whether the table has lost a trigger, before watch restores it.
CREATE OR REPLACE FUNCTION nearcache.define_trigger_function(watched regclass, templates text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	f record := nearcache.generate(watched, templates);
BEGIN
	IF NOT has_function_privilege(nearcache.caller(), 'nearcache.watch(regclass, text[])', 'EXECUTE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'nearcache: permission denied for function watch';
	END IF;
	UPDATE nearcache.watches SET files = 0::oid || files -- see sweep_altered
	WHERE relation = watched AND 0::oid <> ALL (files) AND watched NOT IN (SELECT relation FROM nearcache.outdated())
		AND EXISTS (SELECT FROM nearcache.wanted_triggers(watched, trigger_function) t WHERE t.relation = watched AND state IS NULL);
	IF to_regproc(format('nearcache.%I', f.function_name)) IS NULL THEN
		EXECUTE format('CREATE FUNCTION nearcache.%I() %s', f.function_name, f.definition);
		-- Firing a trigger needs no privilege, but creating one does, and so does creating a partition.
		EXECUTE format('GRANT EXECUTE ON FUNCTION nearcache.%I() TO PUBLIC', f.function_name);
	END IF;
END $$;

-- record_watch adds a table to watches. Its triggers prove that somebody with the privilege has watched it.
CREATE OR REPLACE FUNCTION nearcache.record_watch(watched regclass, templates text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	w        nearcache.watches;
	previous nearcache.watches;
	replaced name[];
BEGIN
	w.relation := watched;
	w.templates := templates;
	w.trigger_function := (nearcache.generate(watched, templates)).function_name;
	SELECT nspname, relname INTO w.schema_name, w.table_name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE c.oid = watched AND relpersistence <> 't';
	IF NOT FOUND OR EXISTS (SELECT FROM nearcache.wanted_triggers(watched, w.trigger_function) WHERE NOT is_current AND NOT is_optional) THEN
		RETURN;
	END IF;
	SELECT coalesce(array_agg(attname ORDER BY attnum), '{}'), coalesce(array_agg(format_type(atttypid, NULL) ORDER BY attnum), '{}')
	INTO w.column_names, w.column_types FROM pg_attribute
	WHERE attrelid = watched AND attname IN (SELECT part FROM unnest(templates) template, nearcache.parts(template) WHERE is_column);
	SELECT array_agg(prefix), array_agg(pattern) INTO w.prefixes, w.patterns FROM unnest(templates) template, nearcache.compile_template(watched, template);

	SELECT * INTO previous FROM nearcache.watches WHERE relation = watched OR (schema_name, table_name) = (w.schema_name, w.table_name)
	ORDER BY (schema_name, table_name) = (w.schema_name, w.table_name) DESC;
	w.files := coalesce(previous.files, ARRAY(SELECT file FROM nearcache.files_of(watched) ORDER BY 1));
	IF w IS DISTINCT FROM previous THEN
		WITH deleted AS (
			DELETE FROM nearcache.watches WHERE relation = watched OR (schema_name, table_name) = (w.schema_name, w.table_name) RETURNING trigger_function
		) SELECT array_agg(trigger_function) INTO replaced FROM deleted;
		INSERT INTO nearcache.watches SELECT w.* ON CONFLICT DO NOTHING;
		PERFORM nearcache.drop_if_unused(f) FROM unnest(replaced) f;
	END IF;
END $$;

-- forget_watch removes a table from watches, for a member of its owner's role.
CREATE OR REPLACE FUNCTION nearcache.forget_watch(watched regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	function_name name;
BEGIN
	FOR function_name IN
		DELETE FROM nearcache.watches w USING pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = watched AND pg_has_role(session_user, c.relowner, 'MEMBER')
			AND (w.relation = watched OR (w.schema_name, w.table_name) = (n.nspname, c.relname))
		RETURNING w.trigger_function
	LOOP
		PERFORM nearcache.drop_if_unused(function_name);
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION nearcache.drop_if_unused(function_name name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = to_regproc(format('nearcache.%I', function_name))) THEN
		EXECUTE format('DROP FUNCTION IF EXISTS nearcache.%I()', function_name);
	END IF;
END $$;

-- watch makes every change of a table announce its keys, whoever makes the change. Each template names a key of a row, as in
--     SELECT nearcache.watch('users', 'user:{id}', 'user-by-email:{email}');
-- Call watch again to change the templates or to restore triggers. It touches only triggers that differ, and keeps their enabled state.
CREATE OR REPLACE FUNCTION nearcache.watch(watched regclass, VARIADIC templates text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	can_replace   CONSTANT boolean := current_setting('server_version_num')::int >= 140000;
	function_name name := (nearcache.generate(watched, templates)).function_name;
	arguments     text := (SELECT string_agg(quote_literal(template), ', ') FROM unnest(templates) template);
	row_state     "char" := (SELECT tgenabled FROM pg_trigger WHERE tgrelid = watched AND tgname = 'nearcache_row');
	statements    text[];
	statement     text;
BEGIN
	IF EXISTS (SELECT FROM nearcache.wanted_triggers(watched, function_name) WHERE NOT is_current) THEN
		PERFORM pg_advisory_xact_lock(1852137842); -- that of Install: one session at a time defines and drops functions
		PERFORM nearcache.define_trigger_function(watched, templates);
		WITH wanted AS (SELECT * FROM nearcache.wanted_triggers(watched, function_name))
		SELECT array_agg(sql ORDER BY step, relation <> watched) INTO statements FROM (
			SELECT 1, relation, format('DROP TRIGGER %I ON %s', trigger_name, relation)
			FROM nearcache.owned_triggers(watched) LEFT JOIN wanted USING (relation, trigger_name)
			WHERE is_current IS NULL OR NOT is_current AND NOT can_replace
			UNION ALL
			SELECT 2, relation, format('CREATE %s TRIGGER %I %s EXECUTE FUNCTION nearcache.%I(%s)',
				CASE WHEN can_replace THEN 'OR REPLACE' END, trigger_name, clause, function_name, arguments)
			FROM wanted WHERE NOT is_current AND clause IS NOT NULL
			UNION ALL
			SELECT 3, relation, format('ALTER TABLE %s %s TRIGGER %I', relation,
				CASE coalesce(state, row_state) WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'DISABLE' END, trigger_name)
			FROM wanted WHERE NOT is_current AND CASE WHEN clause IS NULL THEN state IN ('A', 'R') ELSE coalesce(state, row_state) <> 'O' END
			UNION ALL
			SELECT 4, relation, format('ALTER TABLE %s DISABLE TRIGGER %I', relation, trigger_name)
			FROM wanted JOIN pg_class ON oid = relation
			WHERE yields AND coalesce(row_state, 'O') = 'O' AND coalesce(state, 'O') IN ('O', 'D') AND pg_has_role(relowner, 'USAGE')
		) steps (step, relation, sql);
		FOREACH statement IN ARRAY coalesce(statements, '{}') LOOP
			EXECUTE statement;
		END LOOP;
	END IF;
	PERFORM nearcache.record_watch(watched, templates);
END $$;

-- unwatch ends what watch began.
CREATE OR REPLACE FUNCTION nearcache.unwatch(watched regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	t record;
BEGIN
	PERFORM pg_advisory_xact_lock(1852137842);
	FOR t IN SELECT * FROM nearcache.owned_triggers(watched) LOOP
		EXECUTE format('DROP TRIGGER %I ON %s', t.trigger_name, t.relation);
	END LOOP;
	PERFORM nearcache.forget_watch(watched);
END $$;

-- outdated lists the tables that still have the triggers of format 1, with their templates.
CREATE OR REPLACE FUNCTION nearcache.outdated() RETURNS TABLE (relation regclass, templates text[])
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT tgrelid::regclass, ARRAY(
		SELECT convert_from(decode(argument[1], 'hex'), current_setting('server_encoding'))
		FROM regexp_matches(encode(tgargs, 'hex'), '((?:[1-9a-f].|0[1-9a-f])*)00', 'g') argument)
	FROM pg_trigger t
	WHERE tgname = 'nearcache_row' AND tgfoid = 'nearcache.announce_row'::regproc
		AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_trigger'::regclass AND objid = t.oid AND refclassid = classid) -- not a clone
$$;

-- upgrade converts the triggers of an outdated table. It waits only briefly for locks, and returns false if it did not get them.
-- A table that is not converted keeps its triggers, and appears in problems.
CREATE OR REPLACE FUNCTION nearcache.upgrade(watched regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $$
BEGIN
	PERFORM nearcache.watch(relation, VARIADIC templates) FROM nearcache.outdated() WHERE relation = watched;
	RETURN true;
EXCEPTION
	WHEN lock_not_available OR deadlock_detected THEN
		RETURN false;
	WHEN insufficient_privilege OR raise_exception THEN
		RAISE WARNING 'nearcache: the table % keeps the triggers of an earlier release: %', watched, SQLERRM;
		RETURN true;
END $$;

-- problems lists the watched tables whose changes may be missed or cost too much.
CREATE OR REPLACE FUNCTION nearcache.problems() RETURNS TABLE (relation regclass, problem text, remedy text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	WITH watched AS (
		SELECT DISTINCT c.oid::regclass AS id, w.templates, w.trigger_function, w.column_names, w.column_types
		FROM nearcache.watches w LEFT JOIN pg_namespace n ON n.nspname = w.schema_name, LATERAL (
			SELECT oid FROM pg_class WHERE oid = w.relation
			UNION SELECT oid FROM pg_class WHERE relname = w.table_name AND relnamespace = n.oid AND relkind IN ('r', 'p', 'f')) c
	), found (id, templates, rank, problem, remedy) AS (
		SELECT relation, templates, 1, 'has the triggers of an earlier release', NULL FROM nearcache.outdated()
		UNION ALL
		SELECT id, templates, CASE WHEN is_current THEN 3 ELSE 2 END,
			format(CASE WHEN is_current THEN 'has its trigger %I on %s disabled' ELSE 'lacks its trigger %I on %s' END, trigger_name, relation),
			CASE WHEN is_current THEN format('ALTER TABLE %s ENABLE TRIGGER %I', relation, trigger_name) END
		FROM watched, nearcache.wanted_triggers(id, trigger_function)
		WHERE CASE WHEN is_current THEN state NOT IN ('O', 'A') AND NOT yields ELSE NOT is_optional END
		UNION ALL
		SELECT id, templates, 4, format('has lost or changed its key column %I', c.name), NULL
		FROM watched, unnest(column_names, column_types) c (name, type)
		WHERE NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = id AND attname = c.name AND format_type(atttypid, NULL) = c.type AND attgenerated <> 'v')
	)
	SELECT DISTINCT ON (id) id, problem,
		coalesce(remedy, format('SELECT nearcache.watch(%L, %s)', id, (SELECT string_agg(quote_literal(t), ', ') FROM unnest(templates) t)))
			|| CASE rank WHEN 4 THEN ' -- with the current names of the columns' ELSE '' END
	FROM found ORDER BY id, rank, problem
$$;

-- The functions named relay_ are a relay's whole access to this schema. Each needs the DELETE privilege on the outbox, and no other.
-- Their parameter held is the IDs of the calling relay's claims.
CREATE OR REPLACE FUNCTION nearcache.require_relay() RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT has_table_privilege(nearcache.caller(), 'nearcache.outbox', 'DELETE') THEN
		RAISE insufficient_privilege USING MESSAGE = format(
			'nearcache: permission denied for a relay: GRANT SELECT, INSERT, UPDATE, DELETE ON nearcache.outbox TO %I', nearcache.caller());
	END IF;
END $$;

-- retention is how long an unclaimed change is kept, and how long changes are handed to a claim that no relay renews.
CREATE OR REPLACE FUNCTION nearcache.retention() RETURNS interval
LANGUAGE sql IMMUTABLE AS $$ SELECT '1 hour'::pg_catalog.interval $$;

-- claims_covering pairs keys with the claims that they lie under. It looks each key up once per length of prefix.
CREATE OR REPLACE FUNCTION nearcache.claims_covering(keys text[]) RETURNS TABLE (key text, claim bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT k, c.id
	FROM (SELECT DISTINCT k COLLATE "C" FROM unnest(keys) k) keys (k)
	JOIN (SELECT DISTINCT length(prefix) FROM nearcache.claims) lengths (n) ON n <= length(k)
	JOIN nearcache.claims c ON c.prefix = left(k, n)
$$;

-- claims_of_others returns the live claims whose keys a relay cannot invalidate completely. One without Redis can serve only its own.
CREATE OR REPLACE FUNCTION nearcache.claims_of_others(held bigint[]) RETURNS SETOF nearcache.claims
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT * FROM nearcache.claims
	WHERE id NOT IN (SELECT unnest(held)) AND isfinite(renewed) AND renewed > now() - nearcache.retention()
		AND (kind <> '' OR NOT EXISTS (SELECT FROM nearcache.claims WHERE id = ANY (held) AND kind = ''))
$$;

-- is_claimed and is_mine select the sweeps that some relay can work on, and that this one can.
CREATE OR REPLACE FUNCTION nearcache.is_claimed(sweep nearcache.sweeps) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT EXISTS (SELECT FROM nearcache.claims_overlapping(sweep.prefix))
$$;

CREATE OR REPLACE FUNCTION nearcache.is_mine(sweep nearcache.sweeps, held bigint[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN coalesce(sweep.claim = ANY (held), sweep.claim IS NULL AND nearcache.is_claimed(sweep));
END $$;

-- expire deletes what has waited too long for a relay, and repetitions of a sweep that has not started.
CREATE OR REPLACE FUNCTION nearcache.expire() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	DELETE FROM nearcache.unclaimed WHERE id IN (
		SELECT id FROM nearcache.unclaimed WHERE parked < now() - nearcache.retention() LIMIT 500000 FOR UPDATE SKIP LOCKED);
	DELETE FROM nearcache.handoffs WHERE (claim, id) IN (
		SELECT claim, id FROM nearcache.handoffs
		WHERE claim = ANY (ARRAY(SELECT id FROM nearcache.claims WHERE renewed < now() - nearcache.retention())) LIMIT 500000 FOR UPDATE SKIP LOCKED);
	DELETE FROM nearcache.sweeps s WHERE CASE WHEN claim IS NULL
		THEN announced < now() - interval '7 days' AND NOT nearcache.is_claimed(s)
		ELSE claim NOT IN (SELECT id FROM nearcache.claims WHERE renewed >= now() - nearcache.retention()) END;
	DELETE FROM nearcache.sweeps WHERE service IS NULL AND id IN (
		SELECT id FROM (SELECT id, min(id) OVER (PARTITION BY prefix, pattern, claim) FROM nearcache.sweeps WHERE service IS NULL) s (id, first) WHERE id > first);
	DELETE FROM nearcache.claims WHERE renewed < now() - interval '30 days';
	UPDATE nearcache.watches SET relation = 0 WHERE relation <> 0 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation); -- OIDs are reused
	DELETE FROM nearcache.pollers WHERE leased_until < now() - nearcache.retention();
$$;

-- relay_register renews a relay's claims, and returns their IDs.
CREATE OR REPLACE FUNCTION nearcache.relay_register(prefixes text[], kinds text[]) RETURNS bigint[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	live bigint[];
	held bigint[];
BEGIN
	PERFORM nearcache.require_relay();
	PERFORM pg_advisory_xact_lock(1852137842, 0); -- see relay_settle
	live := ARRAY(SELECT id FROM nearcache.claims WHERE renewed > now() - nearcache.retention());
	WITH registered AS (
		INSERT INTO nearcache.claims AS c (prefix, kind, renewed) SELECT DISTINCT prefix, kind, now() FROM unnest(prefixes, kinds) mine (prefix, kind)
		ON CONFLICT (prefix, kind) DO UPDATE SET renewed = greatest(c.renewed, excluded.renewed) RETURNING id
	) SELECT coalesce(array_agg(id ORDER BY id), '{}') INTO held FROM registered;

	IF NOT held <@ live THEN
		-- Other relays may have delivered changes without knowing of a Tagged cache. It starts empty.
		INSERT INTO nearcache.sweeps (prefix, claim)
		SELECT prefix, id FROM nearcache.claims c
		WHERE id IN (SELECT unnest(held) EXCEPT SELECT unnest(live)) AND kind LIKE '%tagged%'
			AND EXISTS (SELECT FROM nearcache.claims_overlapping(c.prefix) o WHERE o.id = ANY (live) OR o.id <> ALL (held));

		WITH returned AS (
			DELETE FROM nearcache.unclaimed WHERE id IN (
				SELECT id FROM nearcache.unclaimed u
				WHERE EXISTS (SELECT FROM unnest(prefixes) p WHERE starts_with(u.key, p) OR u.prefix AND starts_with(p, u.key)) FOR UPDATE SKIP LOCKED)
			RETURNING key, prefix, announced, duplicate
		) INSERT INTO nearcache.outbox (key, prefix, announced) SELECT key, prefix, announced FROM returned WHERE NOT duplicate;
	END IF;
	PERFORM nearcache.expire();
	RETURN held;
END $$;

-- relay_take removes a batch from the outbox, and one from the relay's handoffs. The transaction must then call relay_settle.
-- Reading after an ID skips the dead rows of earlier batches. The settings keep the index scans, whatever the table's size was at ANALYZE.
CREATE OR REPLACE FUNCTION nearcache.relay_take(held bigint[], after_id bigint, batch_size integer)
RETURNS TABLE (id bigint, key text, prefix boolean, announced timestamptz, claim bigint, is_claimed boolean, is_own boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
#variable_conflict use_column
BEGIN
	PERFORM nearcache.require_relay();
	RETURN QUERY WITH taken AS (
		DELETE FROM ONLY nearcache.outbox WHERE id = ANY (ARRAY(
			SELECT id FROM ONLY nearcache.outbox WHERE id > after_id ORDER BY id LIMIT batch_size FOR UPDATE SKIP LOCKED))
		RETURNING id, key, prefix, announced
	), covered AS MATERIALIZED (
		SELECT * FROM nearcache.claims_covering(ARRAY(SELECT key FROM taken))
	)
	SELECT id, key, prefix, announced, 0::bigint, key IN (SELECT key FROM covered), key IN (SELECT key FROM covered WHERE claim = ANY (held)) FROM taken;

	RETURN QUERY DELETE FROM nearcache.handoffs WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM nearcache.handoffs WHERE claim = ANY (held) LIMIT batch_size FOR UPDATE SKIP LOCKED))
	RETURNING 0::bigint, key, false, announced, claim, true, true;
END $$;

-- relay_settle routes what relay_take returned. The outcome of each row is 'delivered', 'failed', or 'skipped' for a prefix or an unclaimed key.
CREATE OR REPLACE FUNCTION nearcache.relay_settle(held bigint[], keys text[], prefixes boolean[], times timestamptz[], claims bigint[], outcomes text[])
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	others bigint[];
BEGIN
	PERFORM nearcache.require_relay();
	others := ARRAY(SELECT id FROM nearcache.claims_of_others(held));
	IF others <> '{}' THEN
		INSERT INTO nearcache.handoffs (claim, key, announced)
		SELECT c.claim, key, min(announced)
		FROM unnest(keys, times, claims, outcomes) t (key, announced, claim, outcome) JOIN nearcache.claims_covering(keys) c USING (key)
		WHERE outcome = 'delivered' AND t.claim = 0 AND c.claim = ANY (others) GROUP BY c.claim, key;
	END IF;
	IF 'failed' = ANY (outcomes) THEN -- behind all others, so that they hold up nothing
		WITH failed AS (SELECT * FROM unnest(keys, times, claims, outcomes) t (key, announced, claim, outcome) WHERE outcome = 'failed'),
		handed AS (INSERT INTO nearcache.handoffs (claim, key, announced) SELECT claim, key, min(announced) FROM failed WHERE claim <> 0 GROUP BY claim, key)
		INSERT INTO nearcache.outbox (key, announced) SELECT key, min(announced) FROM failed WHERE claim = 0 GROUP BY key;
	END IF;
	IF 'skipped' = ANY (outcomes) THEN
		-- Either this transaction sees a new claim, or relay_register sees the rows that this one parks.
		PERFORM pg_advisory_xact_lock_shared(1852137842, 0);
		WITH skipped AS (
			SELECT key, prefix, min(announced) AS announced, key IN (SELECT key FROM nearcache.claims_covering(keys)) AS covered
			FROM unnest(keys, prefixes, times, outcomes) t (key, prefix, announced, outcome) WHERE outcome = 'skipped' AND key <> '' GROUP BY key, prefix
		), swept AS (
			INSERT INTO nearcache.sweeps (prefix, announced)
			SELECT key, announced FROM skipped WHERE prefix AND EXISTS (SELECT FROM nearcache.claims_overlapping(key))
		), parked AS (
			INSERT INTO nearcache.unclaimed (id, key, prefix, announced)
			SELECT nextval((SELECT pg_get_serial_sequence('nearcache.outbox', 'id')::regclass)), key, prefix, announced FROM skipped WHERE NOT covered
		)
		INSERT INTO nearcache.outbox (key, announced) SELECT key, announced FROM skipped WHERE covered AND NOT prefix;
	END IF;
END $$;

-- relay_has_sweep reports whether a sweep waits for the relay.
CREATE OR REPLACE FUNCTION nearcache.relay_has_sweep(held bigint[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	PERFORM nearcache.require_relay();
	RETURN EXISTS (SELECT FROM nearcache.sweeps s WHERE leased_until <= now() AND nearcache.is_mine(s, held));
END $$;

-- relay_take_sweep leases the sweep that has waited longest for a step. Other services' claims that need more get their own sweeps.
CREATE OR REPLACE FUNCTION nearcache.relay_take_sweep(held bigint[], me text, lease interval)
RETURNS TABLE (id bigint, prefix text, pattern text, scopes text[], progress text, is_first boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
	sweep nearcache.sweeps;
BEGIN
	PERFORM nearcache.require_relay();
	SELECT * INTO sweep FROM nearcache.sweeps s WHERE (leased_until <= now() OR relay = me) AND nearcache.is_mine(s, held)
	ORDER BY leased_until, id LIMIT 1 FOR UPDATE SKIP LOCKED;
	IF NOT FOUND THEN
		RETURN;
	END IF;
	UPDATE nearcache.sweeps SET relay = me, service = held, leased_until = now() + lease WHERE id = sweep.id;
	IF sweep.service IS NULL THEN -- it starts now, so it does the work of all identical sweeps that have been committed
		DELETE FROM nearcache.sweeps WHERE id IN (
			SELECT id FROM nearcache.sweeps
			WHERE service IS NULL AND (prefix, pattern) = (sweep.prefix, sweep.pattern) AND claim IS NOT DISTINCT FROM sweep.claim FOR UPDATE SKIP LOCKED);
	END IF;
	IF sweep.claim IS NULL AND sweep.service IS DISTINCT FROM held THEN
		INSERT INTO nearcache.sweeps (prefix, pattern, claim, announced)
		SELECT greatest(sweep.prefix, c.prefix), sweep.pattern, c.id, sweep.announced
		FROM nearcache.claims_of_others(held) c WHERE c.id IN (SELECT id FROM nearcache.claims_overlapping(sweep.prefix));
	END IF;
	RETURN QUERY SELECT sweep.id, sweep.prefix, sweep.pattern,
		ARRAY(SELECT c.prefix FROM nearcache.claims_overlapping(sweep.prefix) c WHERE sweep.claim IS NULL OR c.id = sweep.claim AND c.kind NOT LIKE '%tagged%'),
		sweep.progress, sweep.progress = '' OR (sweep.relay, sweep.service) IS DISTINCT FROM (me, held);
END $$;

-- relay_save_sweep stores the result of a step. A null progress ends the sweep, and a zero lease gives it up.
CREATE OR REPLACE FUNCTION nearcache.relay_save_sweep(sweep bigint, me text, new_progress text, lease interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM nearcache.require_relay();
	IF new_progress IS NULL THEN
		DELETE FROM nearcache.sweeps WHERE id = sweep AND relay = me;
	ELSE
		UPDATE nearcache.sweeps SET progress = new_progress, leased_until = now() + lease, relay = CASE WHEN lease > '0' THEN me END
		WHERE id = sweep AND relay = me;
	END IF;
END $$;

-- relay_take_prefixes removes the sweeps that no claim overlaps, for a relay without claims, and returns their prefixes.
CREATE OR REPLACE FUNCTION nearcache.relay_take_prefixes(batch_size integer) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM nearcache.require_relay();
	RETURN QUERY WITH taken AS (
		DELETE FROM nearcache.sweeps WHERE id = ANY (ARRAY(
			SELECT id FROM nearcache.sweeps s WHERE NOT nearcache.is_claimed(s) LIMIT batch_size FOR UPDATE SKIP LOCKED))
		RETURNING prefix
	) SELECT DISTINCT prefix FROM taken;
END $$;

-- relay_poll elects one relay of each service, and tells that relay whether it has work. held is null for a relay without claims.
-- A zero lease resigns.
CREATE OR REPLACE FUNCTION nearcache.relay_poll(held bigint[], me text, lease interval, OUT is_poller boolean, OUT has_work boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
	mine   CONSTANT text := encode(sha256(convert_to(coalesce(held::text, ''), 'UTF8')), 'hex');
	poller nearcache.pollers;
BEGIN
	PERFORM nearcache.require_relay();
	SELECT * INTO poller FROM nearcache.pollers WHERE service = mine AND leased_until > now();
	is_poller := coalesce(poller.relay = me, false);
	IF NOT FOUND OR is_poller AND poller.leased_until NOT BETWEEN now() + lease / 2 AND now() + lease THEN
		INSERT INTO nearcache.pollers AS p VALUES (mine, me, now() + lease)
		ON CONFLICT (service) DO UPDATE SET relay = me, leased_until = excluded.leased_until WHERE p.relay = me OR p.leased_until <= now();
		is_poller := FOUND;
	END IF;
	IF NOT is_poller THEN
		has_work := false;
	ELSIF held IS NULL THEN
		has_work := EXISTS (SELECT FROM nearcache.outbox WHERE id > 0) OR EXISTS (SELECT FROM nearcache.sweeps s WHERE NOT nearcache.is_claimed(s));
	ELSE
		has_work := (SELECT min(id) FROM ONLY nearcache.outbox) IS NOT NULL OR EXISTS (SELECT FROM nearcache.handoffs WHERE claim = ANY (held))
			OR nearcache.relay_has_sweep(held);
	END IF;
END $$;

-- sweep_altered announces all keys of the watched tables whose rows have changed without a trigger: see files_of.
-- The file 0 stands for a missing or disabled trigger, so the keys are announced when it works again.
CREATE OR REPLACE FUNCTION nearcache.sweep_altered() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
	w record;
BEGIN
	FOR w IN
		SELECT * FROM nearcache.watches, LATERAL (SELECT ARRAY(
			SELECT file FROM nearcache.files_of(watches.relation)
			UNION SELECT 0 FROM nearcache.wanted_triggers(watches.relation, trigger_function)
			WHERE CASE WHEN is_current THEN state NOT IN ('O', 'A') AND NOT yields ELSE NOT is_optional END
				AND watches.relation NOT IN (SELECT relation FROM nearcache.outdated())
			ORDER BY 1)) f (current_files)
		WHERE files <> current_files FOR UPDATE OF watches SKIP LOCKED
	LOOP
		IF NOT w.files <@ w.current_files OR EXISTS ( -- a new partition that has always been empty changes nothing
			SELECT FROM nearcache.files_of(w.relation) WHERE CASE WHEN file <> ALL (w.files) THEN file <> relation OR pg_relation_size(relation) > 0 END)
		THEN
			INSERT INTO nearcache.sweeps (prefix, pattern) SELECT * FROM unnest(w.prefixes, w.patterns);
		END IF;
		UPDATE nearcache.watches SET files = w.current_files WHERE (schema_name, table_name) = (w.schema_name, w.table_name);
	END LOOP;
EXCEPTION WHEN lock_not_available THEN
	NULL; -- a migration is running, and the next call sees its result
END $$;

-- relay_status reports on the database. It reads a bounded number of rows, so the age is that of the next 1,000 changes of each queue.
CREATE OR REPLACE FUNCTION nearcache.relay_status(held bigint[], OUT oldest_seconds float8, OUT unclaimed integer, OUT problems text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	PERFORM nearcache.require_relay();
	PERFORM nearcache.sweep_altered();
	SELECT extract(epoch FROM clock_timestamp() - min(announced)) INTO oldest_seconds FROM (
		(SELECT announced FROM ONLY nearcache.outbox ORDER BY id LIMIT 1000)
		UNION ALL (SELECT announced FROM nearcache.handoffs WHERE claim = ANY (held) ORDER BY claim, id LIMIT 1000)
		UNION ALL (SELECT announced FROM nearcache.sweeps s WHERE nearcache.is_mine(s, held) ORDER BY id LIMIT 1000)
	) waiting;
	SELECT count(*) INTO unclaimed FROM (
		SELECT FROM nearcache.unclaimed WHERE NOT duplicate UNION ALL SELECT FROM nearcache.sweeps s WHERE NOT nearcache.is_claimed(s) LIMIT 10000
	) parked;
	problems := ARRAY(SELECT format('the watched table %s %s: %s', relation, problem, remedy) FROM nearcache.problems()) || ARRAY(
		SELECT format('changes of the cache %L (%s) wait for its own service: run a relay there', prefix, kind) FROM nearcache.claims_of_others(held) c
		WHERE least((SELECT announced FROM nearcache.handoffs WHERE claim = c.id ORDER BY id LIMIT 1),
			(SELECT min(announced) FROM nearcache.sweeps WHERE claim = c.id AND leased_until <= now())) < now() - interval '10 seconds');
END $$;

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
