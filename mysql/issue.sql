-- first_token, locker and locker_holder belong to the lock that a session holds. Tokens for others leave them alone.
UPDATE $locks SET
 first_token = IF($locker = '', first_token, $first),
 token = LAST_INSERT_ID($last << 12 | $last - $first) >> 12,
 locker_holder = IF($locker = '', locker_holder, $holder),
 locker = IF($locker = '', locker, $locker)
WHERE lock_key = $key AND $may
