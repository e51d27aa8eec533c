-- From format 1 to format 2, step 1 of 3. Stop all processes of format 1 first.
ALTER TABLE `fencelock_locks`
  ADD COLUMN lease_token   BIGINT         NOT NULL DEFAULT 0 AFTER token,
  ADD COLUMN locker_holder VARBINARY(200) NOT NULL DEFAULT x'' AFTER first_token,
  ADD COLUMN ttl           BIGINT         NOT NULL DEFAULT 0 AFTER owner,
  ADD COLUMN holder        VARBINARY(200) NOT NULL DEFAULT x'' AFTER expires_at,
  ADD COLUMN shared        BIGINT         NOT NULL DEFAULT 0 AFTER holder,
  ADD COLUMN queue         VARCHAR(2112)  CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x'' AFTER shared;
