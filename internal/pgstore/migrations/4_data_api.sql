-- Step 4: no change of format.
-- The clients of a data API, such as that of Supabase or Neon, must not change locks and fences. So
-- its roles lose all privileges on a table if they have just the default ones, or TRUNCATE.
-- No line inside the block ends with a semicolon, where some migration tools would split it.
DO $fencelock$ DECLARE g record; BEGIN
	FOR g IN
		SELECT c.oid::regclass AS tab, a.grantee::regrole AS grantee
		FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.reltype IN (
				pg_typeof(NULL::fencelock_locks), pg_typeof(NULL::fencelock_rows),
				pg_typeof(NULL::fencelock_fences), pg_typeof(NULL::fencelock_bound),
				pg_typeof(NULL::fencelock_epoch), pg_typeof(NULL::fencelock_queues))
			AND pg_get_userbyid(a.grantee) IN ('anon', 'anonymous', 'authenticated')
			AND a.grantee <> c.relowner AND a.grantor = c.relowner AND pg_has_role(c.relowner, 'USAGE')
		GROUP BY c.oid, c.relowner, c.relnamespace, a.grantee
		HAVING bool_or(a.privilege_type = 'TRUNCATE') OR array_agg(a.privilege_type ORDER BY a.privilege_type) = (
			SELECT array_agg(DISTINCT d.privilege_type ORDER BY d.privilege_type)
			FROM pg_default_acl, aclexplode(defaclacl) d
			WHERE defaclobjtype = 'r' AND defaclrole = c.relowner
				AND defaclnamespace IN (0, c.relnamespace) AND d.grantee = a.grantee)
	LOOP EXECUTE format('REVOKE ALL ON %s FROM %s', g.tab, g.grantee); END LOOP; END
$fencelock$;
