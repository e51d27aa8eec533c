-- From format 1 to format 2, step 3 of 3. Leases of format 2 work only after it, and those of format 1
-- only before it.
ALTER TABLE `fencelock_locks`
  DROP COLUMN waiting_until,
  MODIFY COLUMN locker     VARCHAR(32)   CHARACTER SET ascii COLLATE ascii_bin NULL AFTER first_token,
  MODIFY COLUMN released   VARCHAR(1055) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x'',
  CHANGE COLUMN dead cancelled VARCHAR(1055) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x'';
