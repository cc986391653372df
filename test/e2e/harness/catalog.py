"""What the catalogs say about the extension of a database, as text: two databases with the same extension say the same."""

_MEMBERS = """
WITH extension AS (SELECT * FROM pg_extension WHERE extname = 'outbox'),
member AS (SELECT d.classid, d.objid, pg_describe_object(d.classid, d.objid, 0) AS name
           FROM pg_depend d, extension e WHERE d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'),
relation AS (SELECT m.name, c.* FROM member m JOIN pg_class c ON m.classid = 'pg_class'::regclass AND c.oid = m.objid),
function AS (SELECT m.name, p.* FROM member m JOIN pg_proc p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid),
acl AS (
  SELECT r.name, coalesce(r.relacl, acldefault(CASE r.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", r.relowner)) AS acl FROM relation r
  UNION ALL SELECT r.name || '.' || a.attname, a.attacl FROM relation r JOIN pg_attribute a ON a.attrelid = r.oid
  UNION ALL SELECT f.name, coalesce(f.proacl, acldefault('f', f.proowner)) FROM function f
  UNION ALL SELECT m.name, n.nspacl FROM member m JOIN pg_namespace n ON m.classid = 'pg_namespace'::regclass AND n.oid = m.objid
  UNION ALL SELECT m.name, w.fdwacl
            FROM member m JOIN pg_foreign_data_wrapper w ON m.classid = 'pg_foreign_data_wrapper'::regclass AND w.oid = m.objid
  -- these decide what a dump has
  UNION ALL SELECT pg_describe_object(i.classoid, i.objoid, i.objsubid) || ', to begin with', i.initprivs
            FROM pg_init_privs i JOIN member m ON m.classid = i.classoid AND m.objid = i.objoid)
"""

_QUERIES = {
    "extension": """
        SELECT e.extversion, e.extrelocatable, e.extowner::regrole, e.extnamespace::regnamespace, obj_description(e.oid, 'pg_extension')
        FROM extension e""",
    "goes with": """
        SELECT pg_describe_object(d.refclassid, d.refobjid, 0)
        FROM pg_depend d, extension e WHERE d.classid = 'pg_extension'::regclass AND d.objid = e.oid""",
    "rows in a dump": """
        SELECT c.oid::regclass, c.condition FROM extension e, unnest(e.extconfig, e.extcondition) c (oid, condition)""",
    "object": "SELECT m.name, obj_description(m.objid, m.classid::regclass::name) FROM member m",
    "relation": """
        SELECT r.name, r.relkind, r.relpersistence, r.relowner::regrole, r.reloptions, r.relreplident, r.relrowsecurity,
               pg_get_partkeydef(r.oid), CASE r.relkind WHEN 'v' THEN pg_get_viewdef(r.oid) END,
               (SELECT to_jsonb(s) - 'seqrelid' FROM pg_sequence s WHERE s.seqrelid = r.oid)
        FROM relation r""",
    "column": """
        SELECT r.name, a.attnum, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attstorage,
               a.attcollation::regcollation, pg_get_expr(d.adbin, d.adrelid), col_description(r.oid, a.attnum)
        FROM relation r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0
        LEFT JOIN pg_attrdef d ON d.adrelid = r.oid AND d.adnum = a.attnum""",
    "constraint": """
        SELECT r.name, c.conname, pg_get_constraintdef(c.oid), c.convalidated, obj_description(c.oid, 'pg_constraint')
        FROM relation r JOIN pg_constraint c ON c.conrelid = r.oid""",
    "index": """
        SELECT r.name, pg_get_indexdef(i.indexrelid), i.indisvalid, i.indisreplident, obj_description(i.indexrelid, 'pg_class')
        FROM relation r JOIN pg_index i ON i.indrelid = r.oid""",
    "trigger": """
        SELECT r.name, t.tgname, pg_get_triggerdef(t.oid), t.tgenabled, obj_description(t.oid, 'pg_trigger')
        FROM relation r JOIN pg_trigger t ON t.tgrelid = r.oid WHERE NOT t.tgisinternal""",
    "rule": "SELECT r.name, u.rulename FROM relation r JOIN pg_rewrite u ON u.ev_class = r.oid",
    "function": "SELECT f.name, f.proowner::regrole, pg_get_functiondef(f.oid) FROM function f",
    "event trigger": """
        SELECT m.name, t.evtevent, t.evtfoid::regprocedure, t.evtenabled, t.evttags, t.evtowner::regrole
        FROM member m JOIN pg_event_trigger t ON m.classid = 'pg_event_trigger'::regclass AND t.oid = m.objid""",
    "foreign data wrapper": """
        SELECT m.name, w.fdwvalidator::regprocedure, w.fdwhandler::regprocedure, w.fdwoptions, w.fdwowner::regrole
        FROM member m JOIN pg_foreign_data_wrapper w ON m.classid = 'pg_foreign_data_wrapper'::regclass AND w.oid = m.objid""",
    "right": """
        SELECT DISTINCT a.name, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END, x.privilege_type, x.is_grantable
        FROM acl a, aclexplode(a.acl) x""",
}


def describe(cluster, dbname="postgres"):
    """A set of lines: each object of the extension with its definition, columns, owner, comment and rights."""
    with cluster.connect(dbname, autocommit=True) as connection:
        connection.execute("SET search_path = pg_catalog")  # names are qualified then
        return {
            f"{kind}: " + " | ".join("" if value is None else str(value) for value in row)
            for kind, query in _QUERIES.items()
            for row in connection.execute(_MEMBERS + query)
        }
