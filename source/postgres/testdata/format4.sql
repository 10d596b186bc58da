-- The schema of nearcache, format 4. The script may be run again at any time. It then locks no table against readers or writers.
--
-- Every function sets its search_path, or qualifies each name. SECURITY DEFINER functions run no code that another role can define.
-- Each of them checks its caller, except the triggers, announce, announce_prefix and problems, which the EXECUTE privilege guards.
CREATE SCHEMA IF NOT EXISTS nearcache;

-- The keys of committed changes, until a relay has invalidated them. Relays of format 1 read this table, so its columns stay.
CREATE TABLE IF NOT EXISTS nearcache.outbox (
	id        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	key       text NOT NULL,
	prefix    boolean NOT NULL DEFAULT false, -- everything that begins with the key has changed
	announced timestamptz NOT NULL DEFAULT clock_timestamp(),
	txid      bigint DEFAULT txid_current(),  -- of the top-level transaction: see upgrade_outbox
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

-- The progress of returning unclaimed changes to the outbox, for each registration with new claims.
CREATE TABLE IF NOT EXISTS nearcache.returns (
	id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	prefixes   text[] NOT NULL,
	after_id   bigint NOT NULL, -- the unclaimed changes up to this ID are done
	last_id    bigint NOT NULL,
	first_sent bigint,          -- with last_sent: the IDs in the outbox of the last step's changes
	last_sent  bigint,
	registered timestamptz NOT NULL DEFAULT now(),
	stepped    timestamptz NOT NULL DEFAULT '-infinity'
);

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

-- The places of sweeps among the changes of their transactions: see add_sweep.
CREATE TABLE IF NOT EXISTS nearcache.sweep_places (
	id       bigint PRIMARY KEY, -- of the sweep
	sweep    bigint NOT NULL,    -- that does the work: the same, or an identical one that has replaced it
	origin   bigint NOT NULL,
	keys     bigint NOT NULL,    -- a hash of the prefix and the pattern
	after_id bigint NOT NULL,    -- the transaction's rows of the outbox up to this ID precede the sweep
	UNIQUE (origin, keys, id)
);

-- The one relay of each service that polls the outbox at short intervals.
CREATE UNLOGGED TABLE IF NOT EXISTS nearcache.pollers (
	service      text PRIMARY KEY,
	relay        text NOT NULL,
	leased_until timestamptz NOT NULL
);

-- A crash or a promotion empties this table. Relays then forget what they have read, because sequences may have gone back.
CREATE UNLOGGED TABLE IF NOT EXISTS nearcache.incarnations (
	token bigint NOT NULL DEFAULT (random() * 1e18)::bigint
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

-- The triggers of each watched table at the last check: see versions_of.
CREATE TABLE IF NOT EXISTS nearcache.trigger_versions (
	relation oid PRIMARY KEY,
	versions text[] NOT NULL
);

-- The last check of the watched tables, in one row: see relay_check.
CREATE UNLOGGED TABLE IF NOT EXISTS nearcache.checks (
	relay    text NOT NULL,
	compared timestamptz NOT NULL,
	checked  timestamptz NOT NULL,
	digest   numeric, -- null after an incomplete check
	problems text[] NOT NULL
);

-- caller returns the role that called a SECURITY DEFINER function from SQL. PL/pgSQL keeps its plan between polls.
CREATE OR REPLACE FUNCTION nearcache.caller() RETURNS name
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN coalesce(nullif(current_setting('role'), 'none')::name, session_user);
END $$;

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
	INSERT INTO nearcache.outbox (key)
	SELECT key COLLATE "C" FROM unnest(keys) WITH ORDINALITY k (key, n) WHERE key COLLATE "C" <> '' GROUP BY 1 ORDER BY max(n);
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
	PERFORM nearcache.add_sweep($1, $2);
	IF prefix_suffices AND NOT EXISTS (SELECT FROM nearcache.claims_overlapping($1)) THEN
		INSERT INTO nearcache.unclaimed (id, key, prefix, duplicate) VALUES (nextval(pg_get_serial_sequence('nearcache.outbox', 'id')), $1, true, true);
		IF nearcache.must_notify() THEN PERFORM pg_notify('nearcache', ''); END IF;
	END IF;
END $$;

-- parts splits a template such as 'user:{id}' into its parts. Braces that belong to the key are written twice.
-- No script has two opening braces in a row, because tern reads a migration as a Go template.
CREATE OR REPLACE FUNCTION nearcache.parts(template text, OUT part text, OUT is_column boolean) RETURNS SETOF record
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	token text;
	read  text := '';
BEGIN
	FOR token IN SELECT match[1] FROM regexp_matches(template, '(\{\{|\}\}|\{[^{}]+\}|[^{}]+)', 'g') match LOOP
		read := read || token;
		is_column := token ~ '^\{[^{]';
		part := CASE WHEN is_column THEN substr(token, 2, length(token) - 2) WHEN token ~ '^[{}]' THEN left(token, 1) ELSE token END;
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

-- Relays call tree, wanted_triggers, broken_triggers and files_of for each watched table, in every check. So these are in PL/pgSQL,
-- which keeps their plans. Their settings and OFFSET 0 keep the index lookups, because scanning a catalog for each table is quadratic.

-- tree returns a table with its partitions and inheritance children, at any depth. It takes no lock.
CREATE OR REPLACE FUNCTION nearcache.tree(root regclass) RETURNS SETOF pg_catalog.pg_class
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
BEGIN
	RETURN QUERY WITH RECURSIVE member (id) AS (
		SELECT root::oid UNION SELECT inhrelid FROM member, LATERAL (SELECT * FROM pg_inherits WHERE inhparent = id OFFSET 0) i
	)
	SELECT * FROM pg_class WHERE oid = ANY (ARRAY(SELECT id FROM member)) AND (oid = root OR relpersistence <> 't');
END $$;

-- wanted_triggers lists the triggers that watching a table needs, beside those that exist. clause is null for a trigger that
-- PostgreSQL clones to a partition. The names on descendants have a suffix, because each of them can also be watched itself.
--
-- Statement triggers are several times cheaper, but fire only on the table that a statement names. So a row trigger covers the rest:
--   - On a plain table and its inheritance children, it fires only for logical replication, once enabled for that, and after ATTACH PARTITION.
--   - On a partitioned table, PostgreSQL clones it to new partitions. It yields, by being disabled, once watch has given them statement triggers.
--   - It is the only one in a tree with an outside parent, or with foreign tables, which transition tables do not support.
CREATE OR REPLACE FUNCTION nearcache.wanted_triggers(watched regclass, function_name name)
RETURNS TABLE (relation regclass, trigger_name name, clause text, is_current boolean, state "char", is_optional boolean, yields boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
BEGIN
	RETURN QUERY WITH member AS MATERIALIZED (
		SELECT c.oid::regclass AS id, c.relkind, c.oid <> watched AND c.relispartition AS cloned,
			CASE WHEN c.oid = watched THEN '' ELSE '_' || right(function_name, 5) END AS suffix,
			NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid
				AND (starts_with(tgname, 'nearcache_truncate_') OR tgname = 'nearcache_row' AND tgenabled = 'D') OFFSET 0) AS is_new
		FROM nearcache.tree(watched) c
	), shape AS MATERIALIZED (
		SELECT CASE -- the condition of the row trigger; null if there are no statement triggers
			WHEN EXISTS (SELECT FROM member WHERE relkind = 'f') THEN NULL
			WHEN EXISTS (SELECT FROM member, LATERAL (SELECT * FROM pg_inherits WHERE inhrelid = id OFFSET 0) i
				WHERE inhparent NOT IN (SELECT id::oid FROM member)) THEN NULL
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
	LEFT JOIN pg_proc p ON p.oid = t.tgfoid AND p.pronamespace = 'nearcache'::regnamespace;
END $$;

-- broken_triggers lists the triggers of a watched table that are missing or would not fire. remedy is null if watch is the remedy.
--
-- Logical replication fires only triggers that are enabled for it: the row trigger of the table that stores a row, and the TRUNCATE
-- trigger of a subscribed table. A partition without a TRUNCATE trigger needs none: see files_of.
CREATE OR REPLACE FUNCTION nearcache.broken_triggers(watched regclass, function_name name)
RETURNS TABLE (is_missing boolean, is_replicated boolean, problem text, remedy text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
BEGIN
	RETURN QUERY WITH wanted AS MATERIALIZED (
		SELECT t.*, is_current AND EXISTS (SELECT FROM pg_subscription_rel) AND CASE
			WHEN trigger_name = 'nearcache_truncate' OR starts_with(trigger_name, 'nearcache_row') AND (SELECT relkind = 'r' FROM pg_class WHERE oid = relation)
				THEN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = ANY (relation::oid || ARRAY(SELECT pg_partition_ancestors(relation)::oid)))
			WHEN starts_with(trigger_name, 'nearcache_truncate') THEN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = relation)
			ELSE false END AS is_replicated
		FROM nearcache.wanted_triggers(watched, function_name) t
	)
	SELECT NOT is_current, is_replicated,
		format(CASE WHEN NOT is_current THEN 'lacks its trigger %I on %s'
			WHEN is_replicated AND state <> 'R' THEN 'has its trigger %I on %s disabled for logical replication'
			ELSE 'has its trigger %I on %s disabled' END, trigger_name, relation),
		CASE WHEN is_current THEN format('ALTER TABLE %s ENABLE %sTRIGGER %I', relation, CASE WHEN is_replicated THEN 'ALWAYS ' END, trigger_name) END
	FROM wanted
	WHERE CASE WHEN NOT is_current THEN NOT is_optional
		WHEN is_replicated THEN state <> 'A' AND NOT (state = 'R' AND yields)
		ELSE state NOT IN ('O', 'A') AND NOT yields END;
END $$;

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
--
-- DETACH CONCURRENTLY hides a partition before it waits for older transactions. PostgreSQL has inhdetachpending from version 14.
CREATE OR REPLACE FUNCTION nearcache.files_of(watched regclass) RETURNS TABLE (relation oid, file oid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
BEGIN
	RETURN QUERY WITH RECURSIVE member (id, is_hidden) AS (
		SELECT watched::oid, false
		UNION SELECT inhrelid, to_jsonb(i) @> '{"inhdetachpending": true}'
		FROM member, LATERAL (SELECT * FROM pg_inherits WHERE inhparent = id OFFSET 0) i WHERE NOT is_hidden
	)
	SELECT c.oid, CASE WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND starts_with(tgname, 'nearcache_truncate') OFFSET 0)
		OR c.oid = watched OR c.relkind = 'f' THEN c.oid ELSE c.relfilenode END
	FROM member JOIN pg_class c ON c.oid = id
	WHERE NOT is_hidden AND (c.oid = watched OR c.relpersistence <> 't') AND (c.relkind = 'r' OR c.relkind = 'f' AND c.oid <> watched);
END $$;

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
	UPDATE nearcache.watches SET files = 0::oid || files -- see try_sweep_altered
	WHERE relation = watched AND 0::oid <> ALL (files) AND watched NOT IN (SELECT relation FROM nearcache.outdated())
		AND EXISTS (SELECT FROM nearcache.wanted_triggers(watched, trigger_function) t WHERE t.relation = watched AND state IS NULL);
	IF has_table_privilege(nearcache.caller(), watched, 'TRIGGER') OR pg_has_role(session_user,
		(SELECT relowner FROM pg_class WHERE oid = watched), 'MEMBER')
	THEN -- what watch itself does to the triggers needs no sweep
		PERFORM nearcache.note_versions(watched);
		DELETE FROM nearcache.trigger_versions WHERE relation = watched;
	END IF;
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
	IF previous.relation IS DISTINCT FROM watched THEN
		DELETE FROM nearcache.trigger_versions WHERE relation = watched;
	END IF;
	IF NOT EXISTS (SELECT FROM nearcache.trigger_versions WHERE relation = watched) THEN
		INSERT INTO nearcache.trigger_versions VALUES (watched, nearcache.versions_of(watched, w.trigger_function))
		ON CONFLICT (relation) DO UPDATE SET versions = excluded.versions;
	END IF;
	PERFORM nearcache.warn_of_case(watched, c) FROM unnest(w.column_names) c;
END $$;

-- warn_of_case warns of a key column in which different spellings are equal. A loader finds the row under each of
-- them, but a trigger announces only the stored one.
CREATE OR REPLACE FUNCTION nearcache.warn_of_case(watched regclass, column_name name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (
		WITH RECURSIVE base (type_id, collation_id) AS (
			SELECT atttypid, attcollation FROM pg_attribute WHERE attrelid = watched AND attname = column_name
			UNION ALL SELECT typbasetype, collation_id FROM base JOIN pg_type ON oid = type_id WHERE typtype = 'd'
		)
		SELECT FROM base JOIN pg_type t ON t.oid = type_id LEFT JOIN pg_collation c ON c.oid = collation_id
		WHERE typname = 'citext' OR NOT collisdeterministic)
	THEN
		RAISE WARNING 'nearcache: the key column % of the table % ignores case or accents, but only its stored spelling is invalidated',
			quote_ident(column_name), watched
			USING HINT = 'Watch a stored generated column of type text with the lower-case key, and read lower-case keys.';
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

-- arguments_of decodes the arguments of a trigger.
CREATE OR REPLACE FUNCTION nearcache.arguments_of(tgargs bytea) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT ARRAY(
		SELECT convert_from(decode(argument[1], 'hex'), current_setting('server_encoding'))
		FROM regexp_matches(encode(tgargs, 'hex'), '((?:[1-9a-f].|0[1-9a-f])*)00', 'g') argument)
$$;

-- outdated lists the tables that still have the triggers of format 1, with their templates.
CREATE OR REPLACE FUNCTION nearcache.outdated() RETURNS TABLE (relation regclass, templates text[])
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT tgrelid::regclass, nearcache.arguments_of(tgargs)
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

-- problems lists the watched tables whose changes may be missed or cost too much. It has one row for each trigger that logical
-- replication would not fire, and one for the table's worst other problem.
CREATE OR REPLACE FUNCTION nearcache.problems() RETURNS TABLE (relation regclass, problem text, remedy text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH watched AS (
		SELECT DISTINCT c.oid::regclass AS id, w.templates, w.trigger_function, w.column_names, w.column_types
		FROM nearcache.watches w LEFT JOIN pg_namespace n ON n.nspname = w.schema_name, LATERAL (
			SELECT oid FROM pg_class WHERE oid = w.relation
			UNION SELECT oid FROM pg_class WHERE relname = w.table_name AND relnamespace = n.oid AND relkind IN ('r', 'p', 'f')) c
	), found (id, templates, rank, problem, remedy) AS (
		SELECT relation, templates, 1, 'has the triggers of an earlier release', NULL FROM nearcache.outdated()
		UNION ALL
		SELECT id, templates, CASE WHEN is_missing THEN 2 WHEN is_replicated THEN 5 ELSE 3 END, problem, remedy
		FROM watched, nearcache.broken_triggers(id, trigger_function)
		UNION ALL
		SELECT id, templates, 4, format('has lost or changed its key column %I', c.name), NULL
		FROM watched, unnest(column_names, column_types) c (name, type)
		WHERE NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = id AND attname = c.name AND format_type(atttypid, NULL) = c.type AND attgenerated <> 'v')
	)
	SELECT DISTINCT ON (id, CASE rank WHEN 5 THEN problem END) id, problem,
		coalesce(remedy, format('SELECT nearcache.watch(%L, %s)', id, (SELECT string_agg(quote_literal(t), ', ') FROM unnest(templates) t)))
			|| CASE rank WHEN 4 THEN ' -- with the current names of the columns' ELSE '' END
	FROM found ORDER BY id, CASE rank WHEN 5 THEN problem END NULLS FIRST, rank, problem
$$;

-- The functions named relay_ are a relay's whole access to this schema. Each needs the DELETE privilege on the outbox, and no other.
-- Their parameter held is the IDs of the calling relay's claims.
--
-- Only relays of format 2 call relay_register, relay_take, relay_take_sweep, relay_take_prefixes, relay_has_sweep, relay_poll and
-- relay_status. Their successors have other names, so that an old node's Install cannot replace them.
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
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN QUERY SELECT * FROM nearcache.claims
	WHERE id NOT IN (SELECT unnest(held)) AND isfinite(renewed) AND renewed > now() - nearcache.retention()
		AND (kind <> '' OR NOT EXISTS (SELECT FROM nearcache.claims WHERE id = ANY (held) AND kind = ''));
END $$;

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

-- relay_claim renews a relay's claims, and returns their IDs. For new claims it schedules the return of their unclaimed changes.
CREATE OR REPLACE FUNCTION nearcache.relay_claim(prefixes text[], kinds text[]) RETURNS bigint[]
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

		INSERT INTO nearcache.returns (prefixes, after_id, last_id)
		SELECT prefixes, nearcache.lowest_id(), nearcache.last_id('unclaimed') WHERE pg_relation_size('nearcache.unclaimed') > 0;
	END IF;
	RETURN held;
END $$;

CREATE OR REPLACE FUNCTION nearcache.relay_register(prefixes text[], kinds text[]) RETURNS bigint[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN nearcache.relay_claim(prefixes, kinds);
END $$;

-- relay_take removes a batch from the outbox, and one from the relay's handoffs. The transaction must then call relay_settle.
-- Reading after an ID skips the dead rows of earlier batches. The settings keep the index scans, whatever the table's size was at ANALYZE.
CREATE OR REPLACE FUNCTION nearcache.relay_take(held bigint[], after_id bigint, batch_size integer)
RETURNS TABLE (id bigint, key text, prefix boolean, announced timestamptz, claim bigint, is_claimed boolean, is_own boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
#variable_conflict use_column
BEGIN
	PERFORM nearcache.require_relay();
	PERFORM nearcache.relay_return(0, batch_size);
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

-- relay_settle routes what relay_remove or relay_take returned. The outcome of each row is 'delivered', 'failed', or 'skipped' for a prefix or an unclaimed key.
-- It is 'swept' for a claimed prefix that relay_add_sweeps has handled.
CREATE OR REPLACE FUNCTION nearcache.relay_settle(held bigint[], keys text[], prefixes boolean[], times timestamptz[], claims bigint[], outcomes text[])
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	others bigint[];
BEGIN
	PERFORM nearcache.require_relay();
	others := ARRAY(SELECT id FROM nearcache.claims_of_others(held));
	IF others <> '{}' THEN
		-- A claim also gets the keys of a table's later templates, because their loaders may read the claim's cache.
		WITH later AS MATERIALIZED (
			SELECT DISTINCT c.id AS claim, unnest(w.prefixes[p.n + 1:]) AS prefix
			FROM nearcache.watches w, unnest(w.prefixes) WITH ORDINALITY p (prefix, n), nearcache.claims c
			WHERE c.id = ANY (others) AND starts_with(p.prefix, c.prefix)
		), wanted (key, claim) AS (
			SELECT * FROM nearcache.claims_covering(keys)
			UNION SELECT k COLLATE "default", claim FROM later, unnest(keys) k WHERE starts_with(k, prefix)
		)
		INSERT INTO nearcache.handoffs (claim, key, announced)
		SELECT c.claim, key, announced
		FROM unnest(keys, times, claims, outcomes) WITH ORDINALITY t (key, announced, claim, outcome, n) JOIN wanted c USING (key)
		WHERE outcome = 'delivered' AND t.claim = 0 AND c.claim = ANY (others) GROUP BY c.claim, key, announced ORDER BY max(n);
	END IF;
	IF 'failed' = ANY (outcomes) THEN -- behind all others, so that they hold up nothing
		WITH failed AS (SELECT * FROM unnest(keys, times, claims, outcomes) t (key, announced, claim, outcome) WHERE outcome = 'failed'),
		handed AS (INSERT INTO nearcache.handoffs (claim, key, announced) SELECT claim, key, min(announced) FROM failed WHERE claim <> 0 GROUP BY claim, key)
		INSERT INTO nearcache.outbox (key, announced) SELECT key, min(announced) FROM failed WHERE claim = 0 GROUP BY key;
	END IF;
	IF 'skipped' = ANY (outcomes) THEN
		-- Either this transaction sees a new claim, or the return that relay_claim schedules includes the rows that this one parks.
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

-- relay_lease_sweep leases the candidate that has waited longest for a step. Other services' claims that need more get their own sweeps.
CREATE OR REPLACE FUNCTION nearcache.relay_lease_sweep(held bigint[], me text, lease interval, candidates bigint[])
RETURNS TABLE (id bigint, prefix text, pattern text, scopes text[], progress text, is_first boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
	sweep nearcache.sweeps;
BEGIN
	PERFORM nearcache.require_relay();
	SELECT * INTO sweep FROM nearcache.sweeps s WHERE id = ANY (candidates) AND (leased_until <= now() OR relay = me) AND nearcache.is_mine(s, held)
	ORDER BY leased_until, id LIMIT 1 FOR UPDATE SKIP LOCKED;
	IF NOT FOUND THEN
		RETURN;
	END IF;
	UPDATE nearcache.sweeps SET relay = me, service = held, leased_until = now() + lease WHERE id = sweep.id;
	IF sweep.service IS NULL THEN -- it starts now, so it does the work of all identical candidates
		DELETE FROM nearcache.sweeps WHERE id IN (
			SELECT id FROM nearcache.sweeps
			WHERE id = ANY (candidates) AND service IS NULL AND (prefix, pattern) = (sweep.prefix, sweep.pattern) AND claim IS NOT DISTINCT FROM sweep.claim
			FOR UPDATE SKIP LOCKED);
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

CREATE OR REPLACE FUNCTION nearcache.relay_take_sweep(held bigint[], me text, lease interval)
RETURNS TABLE (id bigint, prefix text, pattern text, scopes text[], progress text, is_first boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY SELECT * FROM nearcache.relay_lease_sweep(held, me, lease, nearcache.first_ids('sweeps', held));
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

-- relay_elect elects one relay of each service as its poller, and reports whether that is the caller. held is null for a relay
-- without claims. A zero lease resigns.
CREATE OR REPLACE FUNCTION nearcache.relay_elect(held bigint[], me text, lease interval, OUT is_poller boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- relay_poll is relay_elect, and also tells the poller whether it has work.
CREATE OR REPLACE FUNCTION nearcache.relay_poll(held bigint[], me text, lease interval, OUT is_poller boolean, OUT has_work boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
	is_poller := nearcache.relay_elect(held, me, lease);
	IF NOT is_poller THEN
		has_work := false;
	ELSIF held IS NULL THEN
		has_work := EXISTS (SELECT FROM nearcache.outbox WHERE id > 0) OR EXISTS (SELECT FROM nearcache.sweeps s WHERE NOT nearcache.is_claimed(s));
	ELSE
		has_work := (SELECT min(id) FROM ONLY nearcache.outbox) IS NOT NULL OR EXISTS (SELECT FROM nearcache.handoffs WHERE claim = ANY (held))
			OR nearcache.relay_has_sweep(held) OR EXISTS (SELECT FROM nearcache.returns);
	END IF;
END $$;

-- try_sweep_altered announces all keys of the watched tables whose rows have changed without a trigger: see files_of.
-- The file 0 stands for a missing or disabled trigger, so the keys are announced when it works again.
CREATE OR REPLACE FUNCTION nearcache.try_sweep_altered(OUT is_complete boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
	w record;
BEGIN
	is_complete := true;
	FOR w IN
		SELECT * FROM nearcache.watches, LATERAL (SELECT ARRAY(
			SELECT file FROM nearcache.files_of(watches.relation)
			UNION SELECT 0 FROM nearcache.broken_triggers(watches.relation, trigger_function)
			WHERE watches.relation NOT IN (SELECT relation FROM nearcache.outdated())
			ORDER BY 1)) f (current_files)
		WHERE files <> current_files
	LOOP
		PERFORM FROM nearcache.watches
		WHERE (schema_name, table_name, relation, files) = (w.schema_name, w.table_name, w.relation, w.files) FOR UPDATE SKIP LOCKED;
		is_complete := is_complete AND FOUND;
		CONTINUE WHEN NOT FOUND;
		IF NOT w.files <@ w.current_files OR EXISTS ( -- a new partition that has always been empty changes nothing
			SELECT FROM nearcache.files_of(w.relation) JOIN pg_class ON oid = relation
			WHERE CASE WHEN file <> ALL (w.files) THEN file <> relation OR relkind = 'f' OR pg_relation_size(relation) > 0 END)
		THEN
			PERFORM nearcache.add_sweep(prefix, pattern) FROM unnest(w.prefixes, w.patterns) t (prefix, pattern);
		END IF;
		UPDATE nearcache.watches SET files = w.current_files WHERE (schema_name, table_name) = (w.schema_name, w.table_name);
	END LOOP;
EXCEPTION WHEN lock_not_available THEN
	is_complete := false; -- a migration is running, and the next call sees its result
END $$;

-- relay_problems is the check of the watched tables for relays of formats 2 and 3.
CREATE OR REPLACE FUNCTION nearcache.relay_problems() RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	PERFORM nearcache.require_relay();
	PERFORM nearcache.try_sweep_altered();
	RETURN nearcache.problem_texts();
END $$;

-- problem_texts returns at most 100 problems with their remedies.
CREATE OR REPLACE FUNCTION nearcache.problem_texts() RETURNS text[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	RETURN ARRAY(
		SELECT format('the sequence %1$s hands out IDs out of order, which delays changes: ALTER SEQUENCE %1$s CACHE 1', seqrelid::regclass)
		FROM pg_sequence WHERE seqrelid IN ('nearcache.outbox_id_seq'::regclass, 'nearcache.handoffs_id_seq'::regclass) AND seqcache > 1
		UNION ALL SELECT format('the watched table %s %s: %s', relation, problem, remedy) FROM nearcache.problems() LIMIT 100);
END $$;

-- overdue describes a claim of another service if its change has waited too long. Otherwise it returns null.
CREATE OR REPLACE FUNCTION nearcache.overdue(claim bigint, announced timestamptz) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT format('changes of the cache %L (%s) wait for its own service: run a relay there', prefix, kind)
	FROM nearcache.claims WHERE id = claim AND announced < now() - interval '10 seconds'
$$;

-- relay_status reports on the database. It reads a bounded number of rows, so the age is that of the next 1,000 changes of each queue.
CREATE OR REPLACE FUNCTION nearcache.relay_status(held bigint[], OUT oldest_seconds float8, OUT unclaimed integer, OUT problems text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	problems := nearcache.relay_problems();
	PERFORM nearcache.expire();
	SELECT extract(epoch FROM clock_timestamp() - min(announced)) INTO oldest_seconds FROM (
		(SELECT announced FROM ONLY nearcache.outbox ORDER BY id LIMIT 1000)
		UNION ALL (SELECT announced FROM nearcache.handoffs WHERE claim = ANY (held) ORDER BY claim, id LIMIT 1000)
		UNION ALL (SELECT announced FROM nearcache.sweeps s WHERE nearcache.is_mine(s, held) ORDER BY id LIMIT 1000)
	) waiting;
	SELECT count(*) INTO unclaimed FROM (
		SELECT FROM nearcache.unclaimed WHERE NOT duplicate UNION ALL SELECT FROM nearcache.sweeps s WHERE NOT nearcache.is_claimed(s) LIMIT 10000
	) parked;
	problems := problems || array_remove(ARRAY(
		SELECT nearcache.overdue(c.id, least((SELECT announced FROM nearcache.handoffs WHERE claim = c.id ORDER BY id LIMIT 1),
			(SELECT min(announced) FROM nearcache.sweeps WHERE claim = c.id AND leased_until <= now())))
		FROM nearcache.claims_of_others(held) c), NULL);
END $$;

-- Relays read every table as a queue, in bounded ranges of IDs. LIMIT alone is no bound: behind an old snapshot VACUUM keeps deleted
-- rows, and a scan reads any number of them on its way to the first live row.
--
--   outbox               the outbox alone
--   changes              the outbox and the unclaimed changes, for a relay without claims
--   unclaimed            the unclaimed changes
--   all unclaimed        the same, with the duplicates of sweeps
--   handoffs, sweeps     those that the relay can work on
--   due sweeps           those of them that no relay has leased
--   foreign handoffs     those that wait for another service; likewise foreign sweeps
--   expired handoffs     those whose claim no relay renews
--   unclaimed sweeps     those that no claim overlaps
--   all sweeps

-- lowest_id is below every ID.
CREATE OR REPLACE FUNCTION nearcache.lowest_id() RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT '-9223372036854775808'::pg_catalog.int8 $$;

-- last_id returns the last ID that a queue's sequence has handed out, whether or not its transaction has committed.
--
-- The column last_value is read without a lock, and is up to 32 ahead while nextval writes to the WAL. A cursor would pass IDs that
-- are not drawn yet. The function behind pg_sequences waits for nextval, but returns null before the first ID.
CREATE OR REPLACE FUNCTION nearcache.last_id(queue text) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF queue LIKE '%handoffs' THEN
		RETURN (SELECT coalesce(pg_sequence_last_value(tableoid), last_value - 1) FROM nearcache.handoffs_id_seq);
	ELSIF queue LIKE '%sweeps' THEN
		RETURN (SELECT coalesce(pg_sequence_last_value(tableoid), last_value - 1) FROM nearcache.sweeps_id_seq);
	END IF;
	RETURN (SELECT coalesce(pg_sequence_last_value(tableoid), last_value - 1) FROM nearcache.outbox_id_seq);
END $$;

-- tables_of returns the tables that store a queue.
CREATE OR REPLACE FUNCTION nearcache.tables_of(queue text) RETURNS regclass[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN CASE queue WHEN 'changes' THEN ARRAY['nearcache.outbox', 'nearcache.unclaimed']
		ELSE ARRAY['nearcache.' || substring(queue FROM '[a-z]+$')] END::regclass[];
END $$;

-- queue_rows returns the first rows of a queue in a range of IDs. since is when a row was announced, or when it became unclaimed.
-- The settings keep the index scans, whatever a table's size was at ANALYZE.
CREATE OR REPLACE FUNCTION nearcache.queue_rows(queue text, held bigint[], after_id bigint, last_id bigint, batch_size integer)
RETURNS TABLE (id bigint, since timestamptz, claim bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
DECLARE
	wanted bigint[] := held;
BEGIN
	IF queue LIKE 'foreign%' THEN
		wanted := ARRAY(SELECT id FROM nearcache.claims_of_others(held));
	ELSIF queue LIKE 'expired%' THEN
		wanted := ARRAY(SELECT id FROM nearcache.claims WHERE renewed < now() - nearcache.retention());
	END IF;
	CASE
	WHEN queue = 'outbox' THEN
		RETURN QUERY SELECT id, announced, NULL::bigint FROM ONLY nearcache.outbox WHERE id > after_id AND id <= last_id ORDER BY id LIMIT batch_size;
	WHEN queue = 'changes' THEN
		RETURN QUERY SELECT id, announced, NULL::bigint FROM nearcache.outbox WHERE id > after_id AND id <= last_id ORDER BY id LIMIT batch_size;
	WHEN queue LIKE '%unclaimed' THEN
		RETURN QUERY SELECT id, parked, NULL::bigint FROM nearcache.unclaimed
		WHERE id > after_id AND id <= last_id AND (queue = 'all unclaimed' OR NOT duplicate) ORDER BY id LIMIT batch_size;
	WHEN queue LIKE '%handoffs' THEN
		RETURN QUERY SELECT h.* FROM unnest(wanted) w, LATERAL (
			SELECT id, announced, claim FROM nearcache.handoffs WHERE claim = w AND id > after_id AND id <= last_id ORDER BY id LIMIT batch_size) h
		ORDER BY id LIMIT batch_size;
	WHEN queue LIKE '%sweeps' THEN
		RETURN QUERY SELECT id, announced, claim FROM nearcache.sweeps s
		WHERE id > after_id AND id <= last_id AND (queue NOT IN ('due sweeps', 'foreign sweeps') OR leased_until <= now()) AND CASE
			WHEN queue = 'all sweeps' THEN true
			WHEN queue = 'foreign sweeps' OR claim IS NOT NULL AND queue <> 'unclaimed sweeps' THEN claim = ANY (wanted)
			ELSE (queue <> 'unclaimed sweeps') = EXISTS (SELECT FROM nearcache.claims c WHERE starts_with(s.prefix, c.prefix) OR starts_with(c.prefix, s.prefix))
		END ORDER BY id LIMIT batch_size;
	END CASE;
END $$;

-- first_ids returns the head of a queue, for relays of format 2, which keep no position.
CREATE OR REPLACE FUNCTION nearcache.first_ids(queue text, held bigint[]) RETURNS bigint[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT ARRAY(SELECT id FROM nearcache.queue_rows(queue, held, nearcache.lowest_id(), nearcache.last_id(queue), 10000))
$$;

-- relay_scan makes one step through a queue. It reads at most batch_size rows, and 20,000 IDs, halved as often as the relay asks.
-- A null last_id means the end of the queue. reached is where the next step begins. overdue is for the foreign queues.
--
-- A row takes at least 50 bytes, so the table's size limits how many recent IDs can still have a live or dead row. One step covers
-- all IDs that are more than twice as old. It normally finds few rows, and otherwise shrinks like any other.
CREATE OR REPLACE FUNCTION nearcache.relay_scan(queue text, held bigint[], after_id bigint, last_id bigint, halvings integer, batch_size integer,
	OUT reached bigint, OUT is_last boolean, OUT ids bigint[], OUT oldest_seconds float8, OUT overdue text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
	newest bigint;
	start  CONSTANT bigint := greatest(after_id, 0);
	sparse bigint; -- the end of the old IDs
BEGIN
	PERFORM nearcache.require_relay();
	newest := nearcache.last_id(queue);
	last_id := coalesce(last_id, newest);
	sparse := newest - (SELECT sum(pg_relation_size(t))::bigint FROM unnest(nearcache.tables_of(queue)) t) / 25;
	reached := least(last_id, start + greatest(greatest(20000, sparse - start) >> halvings, 1));
	WITH batch AS (SELECT * FROM nearcache.queue_rows(queue, held, after_id, reached, batch_size))
	SELECT coalesce(array_agg(id ORDER BY id), '{}'), extract(epoch FROM clock_timestamp() - min(since)),
		array_remove(ARRAY(SELECT nearcache.overdue(claim, min(since)) FROM batch WHERE queue LIKE 'foreign%' GROUP BY claim), NULL)
	INTO ids, oldest_seconds, overdue FROM batch;
	IF cardinality(ids) = batch_size THEN
		reached := ids[batch_size];
	END IF;
	is_last := reached >= last_id;
END $$;

-- relay_look returns a row for each queue: its last ID, and the rows among the most recent IDs.
CREATE OR REPLACE FUNCTION nearcache.relay_look(queues text[], held bigint[], recent integer)
RETURNS TABLE (incarnation bigint, last_id bigint, ids bigint[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	queue text;
BEGIN
	PERFORM nearcache.require_relay();
	incarnation := (SELECT min(token) FROM nearcache.incarnations);
	IF incarnation IS NULL THEN
		INSERT INTO nearcache.incarnations DEFAULT VALUES RETURNING token INTO incarnation;
	END IF;
	FOREACH queue IN ARRAY queues LOOP
		last_id := nearcache.last_id(queue);
		ids := '{}';
		IF last_id > 0 THEN
			ids := ARRAY(SELECT id FROM nearcache.queue_rows(queue, held, last_id - recent, last_id, recent));
		END IF;
		RETURN NEXT;
	END LOOP;
END $$;

-- relay_writers lists the other open transactions that may have added rows to a queue. PREPARE TRANSACTION changes a name.
--
-- A transaction locks the table before it draws an ID, and unlocks it after its commit is visible. A snapshot would not do instead:
-- a transaction can draw an ID before it has a transaction ID.
CREATE OR REPLACE FUNCTION nearcache.relay_writers(queue text) RETURNS TABLE (writer text, is_prepared boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	tables CONSTANT oid[] := nearcache.tables_of(queue);
BEGIN
	PERFORM nearcache.require_relay();
	RETURN QUERY SELECT DISTINCT concat(virtualtransaction, '/', pid), pid IS NULL FROM pg_locks
	WHERE locktype = 'relation' AND mode = 'RowExclusiveLock' AND relation = ANY (tables) AND pid IS DISTINCT FROM pg_backend_pid()
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database());
END $$;

-- relay_remove deletes and returns rows of a queue, except those that another transaction has locked.
-- A relay with claims must then call relay_settle in the same transaction.
CREATE OR REPLACE FUNCTION nearcache.relay_remove(queue text, held bigint[], ids bigint[])
RETURNS TABLE (id bigint, key text, prefix boolean, announced timestamptz, claim bigint, is_claimed boolean, is_own boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
#variable_conflict use_column
BEGIN
	PERFORM nearcache.require_relay();
	CASE queue
	WHEN 'outbox' THEN
		RETURN QUERY WITH taken AS (
			DELETE FROM ONLY nearcache.outbox WHERE ctid = ANY (ARRAY(SELECT ctid FROM ONLY nearcache.outbox WHERE id = ANY (ids) FOR UPDATE SKIP LOCKED))
			RETURNING id, key, prefix, announced
		), covered AS MATERIALIZED (
			SELECT * FROM nearcache.claims_covering(ARRAY(SELECT key FROM taken))
		)
		SELECT id, key, prefix, announced, 0::bigint, key IN (SELECT key FROM covered), key IN (SELECT key FROM covered WHERE claim = ANY (held)) FROM taken;
	WHEN 'handoffs' THEN
		RETURN QUERY DELETE FROM nearcache.handoffs WHERE ctid = ANY (ARRAY(
			SELECT h.ctid FROM unnest(held) w, unnest(ids) i, LATERAL (SELECT ctid FROM nearcache.handoffs WHERE claim = w AND id = i FOR UPDATE SKIP LOCKED) h))
		RETURNING id, key, false, announced, claim, true, true;
	WHEN 'changes' THEN
		RETURN QUERY DELETE FROM nearcache.outbox WHERE id = ANY (ARRAY(SELECT id FROM nearcache.outbox WHERE id = ANY (ids) FOR UPDATE SKIP LOCKED))
		RETURNING id, key, prefix, announced, 0::bigint, false, false;
	WHEN 'unclaimed sweeps' THEN
		RETURN QUERY DELETE FROM nearcache.sweeps WHERE id = ANY (ARRAY(
			SELECT id FROM nearcache.sweeps s WHERE id = ANY (ids) AND NOT nearcache.is_claimed(s) FOR UPDATE SKIP LOCKED))
		RETURNING id, prefix, true, announced, 0::bigint, false, false;
	END CASE;
END $$;

-- expiry is the time before which an unclaimed change has expired. A change that was there when its claim appeared waits for its return.
CREATE OR REPLACE FUNCTION nearcache.expiry() RETURNS timestamptz
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT least(now(), min(registered)) - nearcache.retention() FROM nearcache.returns
$$;

-- relay_return makes one step of returning unclaimed changes to the outbox, and reports whether to call it again soon.
-- A step waits until relays have taken the previous one, so that a new change queues behind one batch at most.
CREATE OR REPLACE FUNCTION nearcache.relay_return(halvings integer, batch_size integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET lock_timeout = '100ms' AS $$
DECLARE
	job  nearcache.returns;
	step record;
	sent record;
BEGIN
	PERFORM nearcache.require_relay();
	SELECT * INTO job FROM nearcache.returns ORDER BY stepped LIMIT 1 FOR UPDATE SKIP LOCKED;
	IF NOT FOUND OR EXISTS (SELECT FROM nearcache.queue_rows('outbox', NULL, job.first_sent - 1, job.last_sent, 1)) THEN
		RETURN FOUND;
	END IF;
	step := nearcache.relay_scan('all unclaimed', NULL, job.after_id, job.last_id, halvings, batch_size);
	WITH returned AS ( -- without SKIP LOCKED, because no step comes back for a row
		DELETE FROM nearcache.unclaimed u WHERE id = ANY (step.ids)
			AND (SELECT bool_or(starts_with(u.key, p) OR u.prefix AND starts_with(p, u.key)) FROM unnest(job.prefixes) p)
		RETURNING id, key, prefix, announced, parked, duplicate
	), inserted AS (
		INSERT INTO nearcache.outbox (key, prefix, announced)
		SELECT key, prefix, announced FROM returned WHERE NOT duplicate AND parked >= (SELECT nearcache.expiry())
		ORDER BY id RETURNING id
	) SELECT min(id), max(id) INTO sent FROM inserted;
	IF step.is_last THEN
		DELETE FROM nearcache.returns WHERE id = job.id;
	ELSE
		UPDATE nearcache.returns SET after_id = step.reached, first_sent = sent.min, last_sent = sent.max, stepped = now() WHERE id = job.id;
	END IF;
	RETURN true;
EXCEPTION WHEN lock_not_available THEN
	RETURN true; -- a relay without claims is delivering one of the rows
END $$;

-- relay_expire deletes those of some rows that have waited too long for a relay, and returns their number.
-- It also deletes a sweep if an identical one has not started either, unless relays must keep its place.
CREATE OR REPLACE FUNCTION nearcache.relay_expire(queue text, ids bigint[], OUT deleted integer)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
	newest bigint;
BEGIN
	PERFORM nearcache.require_relay();
	CASE queue
	WHEN 'all unclaimed' THEN
		DELETE FROM nearcache.unclaimed WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM nearcache.unclaimed WHERE id = ANY (ids)
				AND (SELECT nearcache.expiry()) - parked > '0' -- in this form, so that the index on parked is not used
			FOR UPDATE SKIP LOCKED));
	WHEN 'expired handoffs' THEN
		DELETE FROM nearcache.handoffs WHERE ctid = ANY (ARRAY(
			SELECT h.ctid FROM nearcache.claims c, unnest(ids) i,
				LATERAL (SELECT ctid FROM nearcache.handoffs WHERE claim = c.id AND id = i FOR UPDATE SKIP LOCKED) h
			WHERE c.renewed < now() - nearcache.retention()));
	WHEN 'all sweeps' THEN
		newest := nearcache.last_id(queue); -- the newest sweeps are the likeliest twins
		ids := ids || ARRAY(SELECT id FROM nearcache.queue_rows(queue, NULL, newest - 100, newest, 100));
		WITH locked AS (
			SELECT id, prefix, pattern, claim, service, CASE WHEN claim IS NULL
				THEN announced < now() - interval '7 days' AND NOT nearcache.is_claimed(s)
				ELSE claim NOT IN (SELECT id FROM nearcache.claims WHERE renewed >= now() - nearcache.retention()) END AS is_expired
			FROM nearcache.sweeps s WHERE id = ANY (ids) AND leased_until <= now()
				AND NOT (EXISTS (SELECT FROM nearcache.sweep_places p WHERE p.id = s.id OFFSET 0) AND nearcache.is_claimed(s))
			FOR UPDATE SKIP LOCKED
		)
		DELETE FROM nearcache.sweeps WHERE id = ANY (ARRAY(
			SELECT id FROM locked WHERE is_expired
			UNION ALL
			SELECT id FROM (SELECT id, max(id) OVER (PARTITION BY prefix, pattern, claim) FROM locked WHERE service IS NULL AND NOT is_expired) s (id, last)
			WHERE id < last));
	END CASE;
	GET DIAGNOSTICS deleted = ROW_COUNT;
END $$;

-- relay_prune deletes what is outdated in the small tables. A claim stays until its handoffs have expired.
CREATE OR REPLACE FUNCTION nearcache.relay_prune() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM nearcache.require_relay();
	DELETE FROM nearcache.claims WHERE id IN (
		SELECT id FROM nearcache.claims c
		WHERE renewed < now() - interval '30 days' AND (SELECT min(id) FROM nearcache.handoffs WHERE claim = c.id) IS NULL FOR UPDATE SKIP LOCKED);
	UPDATE nearcache.watches SET relation = 0 WHERE (schema_name, table_name) IN ( -- OIDs are reused
		SELECT schema_name, table_name FROM nearcache.watches
		WHERE relation <> 0 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation) FOR UPDATE SKIP LOCKED);
	PERFORM nearcache.prune_places();
	DELETE FROM nearcache.pollers WHERE leased_until < now() - nearcache.retention();
END $$;

-- expire is one step of housekeeping, for relays of format 2.
CREATE OR REPLACE FUNCTION nearcache.expire() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT nearcache.relay_expire(queue, nearcache.first_ids(queue, NULL)) FROM unnest('{all unclaimed, expired handoffs, all sweeps}'::text[]) queue;
	SELECT nearcache.relay_prune();
$$;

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

-- The privileges are set once, so that running the script again keeps what an administrator has revoked. announce, announce_prefix,
-- watch and unwatch follow the database's default privileges. The functions granted here check their caller, or run with its privileges.
DO $$
DECLARE
	f     pg_catalog.regprocedure;
	t     pg_catalog.regclass;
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
	END IF;
	IF nearcache.schema_format() < 4 THEN
		GRANT EXECUTE ON FUNCTION nearcache.arguments_of, nearcache.relay_add_sweeps, nearcache.relay_check,
			nearcache.relay_lease_in_order, nearcache.relay_order TO PUBLIC;
		CREATE OR REPLACE FUNCTION nearcache.schema_format() RETURNS integer LANGUAGE sql IMMUTABLE AS 'SELECT 4';
		PERFORM nearcache.note_versions(relation) FROM nearcache.watches;

		-- If another role runs the upgrade, the functions of earlier formats must still be able to use the new objects.
		IF pg_catalog.pg_get_userbyid(owner) <> current_user THEN
			FOR t IN
				SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = 'nearcache'::pg_catalog.regnamespace AND relowner <> owner
					AND relname IN ('returns', 'incarnations', 'sweep_places', 'trigger_versions', 'checks')
			LOOP
				EXECUTE pg_catalog.format('ALTER TABLE %s OWNER TO %s', t, owner);
			END LOOP;
			FOR f IN
				SELECT oid FROM pg_catalog.pg_proc
				WHERE pronamespace = 'nearcache'::pg_catalog.regnamespace AND pg_catalog.pg_get_userbyid(proowner) = current_user
			LOOP
				EXECUTE pg_catalog.format('ALTER FUNCTION %s OWNER TO %s', f, owner);
			END LOOP;
		END IF;
	END IF;
END $$;
