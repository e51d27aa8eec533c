-- Tables of fencelock for MySQL and MariaDB, with the default prefix. mysql.Migrate creates the same.
-- lock_key is SHA-256(prefix + name); name is a readable copy of prefix + name for operators, and identifies nothing.
-- Times are microseconds since 1970 in UTC.

-- One row per name: its counter of tokens, never set back, and the lease.
CREATE TABLE IF NOT EXISTS `fencelock_locks` (
  lock_key      BINARY(32)    NOT NULL PRIMARY KEY,
  name          VARCHAR(120)  CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  token         BIGINT        NOT NULL DEFAULT 0,  -- the last token of this name
  lease_token   BIGINT        NOT NULL DEFAULT 0,  -- the first token of the present or last lease
  first_token   BIGINT        NOT NULL DEFAULT 0,  -- the first token of the last lock that was held by a session
  locker        VARCHAR(32)   CHARACTER SET ascii COLLATE ascii_bin NULL,  -- the session that got it, if a session did
  locker_holder VARBINARY(200) NOT NULL DEFAULT x'',  -- describes the process of that session
  owner         VARCHAR(32)   CHARACTER SET ascii COLLATE ascii_bin NULL,  -- the attempt that has the lease
  ttl           BIGINT        NOT NULL DEFAULT 0,  -- of the lease, in microseconds
  expires_at    BIGINT        NOT NULL DEFAULT 0,  -- when the lease ends, or has ended
  holder        VARBINARY(200) NOT NULL DEFAULT x'',  -- describes the process that has the lease
  shared        BIGINT        NOT NULL DEFAULT 0,  -- the token of the last shared locks
  queue         VARCHAR(2112) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x'',  -- the attempts that wait for a lease, in order
  released      VARCHAR(1055) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x'',  -- the last attempts that were released
  cancelled     VARCHAR(1055) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT x''  -- the last attempts that were cancelled
) ENGINE = InnoDB;

-- The rows that NewRow and TxLock lock.
CREATE TABLE IF NOT EXISTS `fencelock_rows` (
  lock_key      BINARY(32)    NOT NULL PRIMARY KEY,
  name          VARCHAR(120)  CHARACTER SET ascii COLLATE ascii_bin NOT NULL
) ENGINE = InnoDB;

-- The fence. Its rows live as long as the data that they guard.
CREATE TABLE IF NOT EXISTS `fencelock_fences` (
  lock_key      BINARY(32)    NOT NULL PRIMARY KEY,
  name          VARCHAR(120)  CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  claimed       BIGINT        NOT NULL DEFAULT 0,  -- the greatest token that was admitted
  written       BIGINT        NOT NULL DEFAULT 0,  -- the greatest token of a strict fence
  admissions    BIGINT        NOT NULL DEFAULT 0   -- changes with each, so that a stale snapshot shows
) ENGINE = InnoDB;
