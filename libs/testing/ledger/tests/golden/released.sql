-- A store of the first release with one run: a write that was acknowledged, and one that was refused.
CREATE TABLE IF NOT EXISTS run (
  run_id TEXT PRIMARY KEY, started_wall_ns INTEGER NOT NULL, stopped_ns INTEGER, tick_ns INTEGER NOT NULL,
  writers INTEGER NOT NULL, database_name TEXT NOT NULL, table_name TEXT NOT NULL, endpoints TEXT NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS session (
  run_id TEXT NOT NULL REFERENCES run, session INTEGER NOT NULL, writer INTEGER NOT NULL, endpoint TEXT NOT NULL,
  server_uuid TEXT NOT NULL, server_host TEXT NOT NULL, server_port INTEGER NOT NULL,
  opened_ns INTEGER NOT NULL, opened_wall_ns INTEGER NOT NULL, PRIMARY KEY (run_id, session)
) STRICT;
CREATE TABLE IF NOT EXISTS attempt (
  write_key TEXT PRIMARY KEY, run_id TEXT NOT NULL REFERENCES run, session INTEGER NOT NULL, writer INTEGER NOT NULL,
  outcome TEXT NOT NULL CHECK (outcome IN ('acknowledged', 'refused', 'unknown')), id INTEGER,
  sent_ns INTEGER NOT NULL, sent_wall_ns INTEGER NOT NULL, ended_ns INTEGER NOT NULL, ended_wall_ns INTEGER NOT NULL,
  code TEXT, message TEXT, CHECK ((outcome = 'acknowledged') = (id IS NOT NULL))
) STRICT;
CREATE TABLE IF NOT EXISTS connect_failure (
  run_id TEXT NOT NULL REFERENCES run, writer INTEGER NOT NULL, endpoint TEXT NOT NULL,
  at_ns INTEGER NOT NULL, at_wall_ns INTEGER NOT NULL, code TEXT NOT NULL, message TEXT NOT NULL
) STRICT;
PRAGMA user_version = 1;
INSERT INTO run VALUES ('a', 1767261600000000000, 10, 10000000, 1, 'app', 'ledger', '127.0.0.1:3306');
INSERT INTO session VALUES ('a', 0, 0, '127.0.0.1:3306', 'iad', 'host', 3306, 0, 0);
INSERT INTO attempt VALUES ('a-0-0', 'a', 0, 0, 'acknowledged', 7, 5, 0, 6, 0, NULL, NULL);
INSERT INTO attempt VALUES ('a-0-1', 'a', 0, 0, 'refused', NULL, 6, 0, 7, 0, '1290', 'read-only');
INSERT INTO connect_failure VALUES ('a', 0, '127.0.0.1:3306', 9, 0, 'connection-lost', 'gone');
