-- Removes the attempt, and refuses it if it arrives later.
INSERT INTO $locks (lock_key, name, expires_at, cancelled) VALUES ($key, $name, $clock, $attempt)
ON DUPLICATE KEY UPDATE
 cancelled = IF(FIND_IN_SET($attempt, cancelled), cancelled, SUBSTRING_INDEX(CONCAT_WS(',', $attempt, NULLIF(cancelled, '')), ',', 32)),
 queue = REPLACE(queue, CONCAT($queueid, ','), ''),
 expires_at = IF(owner <=> $attempt, $clock, expires_at),
 owner = IF(owner <=> $attempt, NULL, owner)
