-- issue.sql for a name that has no row yet.
INSERT INTO $locks (lock_key, name, token, first_token, locker, locker_holder, expires_at)
VALUES ($key, $name, LAST_INSERT_ID($start << 12) >> 12, $start, NULLIF($locker, ''), $holder, $clock)
ON DUPLICATE KEY UPDATE token = token + LAST_INSERT_ID(0)
