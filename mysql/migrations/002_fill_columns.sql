-- From format 1 to format 2, step 2 of 3. It may be repeated. It names waiting_until so that it fails
-- after step 3, when the table may be in use. The condition on the key is for sql_safe_updates.
UPDATE `fencelock_locks` SET lease_token = first_token, released = COALESCE(released, x'')
WHERE lock_key >= x'00' AND waiting_until >= 0;
