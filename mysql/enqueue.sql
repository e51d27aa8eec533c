-- Adds the attempt to the end of the queue, which has room for 64.
UPDATE $locks SET queue = CONCAT(queue, $queueid, ',')
WHERE lock_key = $key AND LENGTH(queue) < 64 * 33 AND NOT LOCATE($queueid, queue)
 AND NOT FIND_IN_SET($attempt, released) AND NOT FIND_IN_SET($attempt, cancelled)
