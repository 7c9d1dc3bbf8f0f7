-- The guard runs inside mysqld. It fences a writable server when no sidecar holds its lock and the last reported write
-- lease has expired. `kubectl bloodraven prepare GROUP` installs it on every server. Run that again after each upgrade
-- to replace the event.
--
-- To install it manually, run this file as root on each server, because it is not replicated. On the primary, while its
-- sidecar is running:
--
--     mysql < guard.sql
--
-- Never make another server fully writable to install it: two sites would accept writes. Stop its sidecar, run the
-- command below, and start the sidecar again. `read_only` stays ON, so only administrators can write meanwhile, and the
-- last command fences the server again if an earlier one fails:
--
--     { echo "DO GET_LOCK('bloodraven.lease', 0); SET GLOBAL super_read_only = OFF;"; cat guard.sql; echo "SET GLOBAL super_read_only = ON;"; } |
--       mysql || mysql --execute "SET GLOBAL super_read_only = ON"
--
-- One execution of the event loops forever, because a backup's lock would block the event scheduler itself. Later
-- executions find the guard's lock taken and exit.
SET SESSION sql_log_bin = 0;
CREATE DATABASE IF NOT EXISTS bloodraven;

-- What the sidecar says: for how long writes are still allowed, by its own clock (left_ms) and by the server's (ends_at, in UTC).
CREATE TABLE IF NOT EXISTS bloodraven.lease (
  id TINYINT NOT NULL PRIMARY KEY,
  server_uuid CHAR(36) NOT NULL,
  renewals BIGINT NOT NULL,
  left_ms BIGINT NOT NULL,
  ends_at DATETIME(6) NOT NULL
) ENGINE = InnoDB;

-- No client can log in to it. SYSTEM_USER is there to end the sessions of administrators whose writes hold the fence up.
CREATE USER IF NOT EXISTS 'bloodraven_guard'@'localhost' ACCOUNT LOCK;
GRANT SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN, PROCESS, SYSTEM_USER ON *.* TO 'bloodraven_guard'@'localhost';
GRANT EVENT, SELECT ON bloodraven.* TO 'bloodraven_guard'@'localhost';

DROP EVENT IF EXISTS bloodraven.lease_guard;
DELIMITER $$
-- It starts long ago: an event whose clock is before its start does not run at all.
CREATE DEFINER = 'bloodraven_guard'@'localhost' EVENT bloodraven.lease_guard
ON SCHEDULE EVERY 1 SECOND STARTS '2000-01-01 00:00:00' ON COMPLETION PRESERVE DO
guard: BEGIN
  DECLARE known, renewal, told, one BIGINT;
  DECLARE remaining BIGINT DEFAULT 0;
  DECLARE turn, refused, is_fencing, was_offline INT DEFAULT 0;
  DECLARE is_current INT DEFAULT 1;
  DECLARE made DATETIME;
  DECLARE last_tick, tick DATETIME(6);
  -- Whatever fails is tried again in the next turn; a run that ended would leave the server alone.
  DECLARE CONTINUE HANDLER FOR SQLEXCEPTION, NOT FOUND BEGIN END;

  IF IFNULL(GET_LOCK('bloodraven.guard', 0), 0) <> 1 THEN
    -- A run sleeps by the wall clock, and after a step back of it for as long as that was. The sidecar says so by this lock.
    IF IS_FREE_LOCK('bloodraven.anew') = 1 THEN
      LEAVE guard;
    END IF;
    SET one = IS_USED_LOCK('bloodraven.guard');
    KILL one;
    IF IFNULL(GET_LOCK('bloodraven.guard', 1), 0) <> 1 THEN
      LEAVE guard;
    END IF;
  END IF;
  -- With a transaction open no fence could be set: autocommit may be off in the server's configuration.
  SET SESSION autocommit = 1, SESSION lock_wait_timeout = 1, SESSION innodb_lock_wait_timeout = 1, SESSION time_zone = '+00:00';
  SELECT last_altered INTO made FROM information_schema.events
    WHERE event_schema = 'bloodraven' AND event_name = 'lease_guard';
  SET last_tick = SYSDATE(6);

  WHILE is_current <> 0 DO
    -- Time goes on by the greater of both: a server that stood still has none left, and a clock that was stepped back gives none.
    SET tick = SYSDATE(6);
    SET remaining = remaining - GREATEST(200, TIMESTAMPDIFF(MICROSECOND, last_tick, tick) DIV 1000 + 1);
    SET last_tick = tick;
    -- Only what is said while this run looks counts: the guard cannot know how old the first word is, or whether a copy of the data brought it.
    SET renewal = NULL, told = 0;
    SELECT renewals, LEAST(left_ms, TIMESTAMPDIFF(MICROSECOND, tick, ends_at) DIV 1000) INTO renewal, told
      FROM bloodraven.lease WHERE id = 1 AND server_uuid = @@server_uuid;
    IF renewal <> known THEN
      SET remaining = told;
    END IF;
    SET known = IFNULL(renewal, known);

    -- IS_FREE_LOCK, since before MySQL 9.2 a run keeps its first answer to IS_USED_LOCK() IS NULL for as long as it lasts.
    IF IS_FREE_LOCK('bloodraven.lease') = 1 AND remaining <= 0
      AND NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1)
      -- A server that is given another one's data takes no writes, and a fence would leave half a copy.
      AND NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.offline_mode = 1 AND IS_FREE_LOCK('bloodraven.clone') = 0)
    THEN
      IF is_fencing = 0 THEN
        SET is_fencing = 1, refused = 0, was_offline = @@GLOBAL.offline_mode, @bloodraven_semi_sync = 0;
      END IF;
      SET GLOBAL offline_mode = ON;
      -- Who is left has privileges. Those who write or have written are ended at once: semi-sync is switched off below, and would let them
      -- commit what no other site has. Each session that may hold a lock is ended when the fence was refused.
      BEGIN
        DECLARE is_last INT DEFAULT 0;
        DECLARE others CURSOR FOR SELECT id FROM information_schema.processlist
          WHERE id <> CONNECTION_ID() AND command NOT IN ('Daemon', 'Binlog Dump', 'Binlog Dump GTID', 'Killed')
          AND user NOT IN ('system user', 'event_scheduler', 'bloodraven_guard')
          AND (refused > 0 OR command <> 'Sleep' AND info NOT REGEXP '^[[:space:](]*(SELECT|SHOW|SET)[[:space:]]'
            OR id IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_rows_modified > 0));
        DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_last = 1;
        DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END;
        OPEN others;
        FETCH others INTO one;
        WHILE is_last = 0 DO
          KILL one;
          FETCH others INTO one;
        END WHILE;
        CLOSE others;
      END;
      -- Commits that wait for semi-sync acknowledgements would hold the fence up; their clients are gone by now.
      IF EXISTS (SELECT 1 FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%') THEN
        SET @bloodraven_semi_sync = 1;
        PREPARE let_go FROM 'SET GLOBAL rpl_semi_sync_source_enabled = OFF';
        EXECUTE let_go;
        -- The plugin semisync_master has this name only. The statement for the other plugin fails, which changes nothing.
        PREPARE let_go_as_master FROM 'SET GLOBAL rpl_semi_sync_master_enabled = OFF';
        EXECUTE let_go_as_master;
      END IF;
      -- Behind a backup's lock the event scheduler holds one that the fence waits for. It gives it back when it begins anew.
      IF @@GLOBAL.event_scheduler = 'ON' THEN
        SET GLOBAL event_scheduler = OFF, GLOBAL event_scheduler = ON;
      END IF;
      SET GLOBAL super_read_only = ON;
      SET refused = refused + 1;
      IF @@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1 THEN
        -- Held for as long as the server stays fenced: nothing can be written there now that would tell who has fenced it.
        DO GET_LOCK('bloodraven.fenced', 0);
      END IF;
    END IF;

    IF is_fencing = 1 AND (IS_FREE_LOCK('bloodraven.lease') = 0 OR remaining > 0
      OR @@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1)
    THEN
      -- Fenced, or a sidecar has come back before: everything else is as it was.
      IF @bloodraven_semi_sync = 1 THEN
        PREPARE wait_again FROM 'SET GLOBAL rpl_semi_sync_source_enabled = ON';
        EXECUTE wait_again;
        PREPARE wait_again_as_master FROM 'SET GLOBAL rpl_semi_sync_master_enabled = ON';
        EXECUTE wait_again_as_master;
      END IF;
      SET GLOBAL offline_mode = was_offline;
      SET is_fencing = 0;
    END IF;
    IF @@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1 THEN
      -- The program that opens the server again has to say anew for how long.
      SET remaining = 0;
    ELSE
      DO RELEASE_LOCK('bloodraven.fenced');
    END IF;

    -- A run ends with its event: when that is dropped, switched off or replaced.
    SET turn = turn + 1;
    IF turn MOD 5 = 0 THEN
      SELECT COUNT(*) INTO is_current FROM information_schema.events
        WHERE event_schema = 'bloodraven' AND event_name = 'lease_guard' AND status = 'ENABLED' AND (made IS NULL OR last_altered = made);
    END IF;
    DO SLEEP(IF(is_fencing = 1, 0.02, 0.2));
  END WHILE;
END$$
DELIMITER ;
