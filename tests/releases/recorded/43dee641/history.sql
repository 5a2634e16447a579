BEGIN TRANSACTION;
CREATE TABLE alerts (id integer primary key check (id = 1), facts text not null);
INSERT INTO "alerts" VALUES(1,'{"warned_at": {"updates: valkey-server 9.1.5": 1798763907.164598, "updates": 1798763907.164598, "kept local:11885/20270101-003834": 1798763933.600804}, "warnings": [], "failures": {}}');
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1798763889,81479372800);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1.79876391000199818605e+09,'{"began": 1798763910.0019982, "ended": 1798763912.7497115, "outages": [{"shard": 0, "began": 1798763910.0019982, "primary": "local:11885", "ended": 1798763911.7871, "primary_after": "local:11886", "errors": {"local:11885": "no server listens there (connection refused)", "local:11886": "connection failed: connection closed by the server", "local:11887": "READONLY You can''t write against a read only replica."}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by ops@laptop", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": [[1798763909.985, "local:11886", "lost the connection to its primary"], [1798763909.985, "local:11887", "lost the connection to its primary"], [1798763909.999, "local:11885", "was killed (SIGKILL); a drill caused this"], [1798763911.405, "local:11888", "Sentinels agree that the primary 127.0.0.1:11885 is down"], [1798763911.47, "local:11889", "Sentinels agree that the primary 127.0.0.1:11885 is down"], [1798763911.64, "local:11886", "became a primary"], [1798763912.364, "local:11890", "Sentinels agree that the primary 127.0.0.1:11885 is down"], [1798763912.692, "local:11887", "became a replica of 127.0.0.1:11886"], [1798763912.693, "local:11889", "this host''s Sentinel learned of a failover from 127.0.0.1:11885 to 127.0.0.1:11886"], [1798763912.694, "local:11890", "this host''s Sentinel learned of a failover from 127.0.0.1:11885 to 127.0.0.1:11886"], [1798763912.702, "local:11887", "caught up with its primary"], [1798763913.744, "local:11888", "this host''s Sentinel learned of a failover from 127.0.0.1:11885 to 127.0.0.1:11886"]]}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1798763880,23,12,1628536);
CREATE TABLE patterns (time integer primary key, sizes text not null);
INSERT INTO "patterns" VALUES(1798763898,'{"orders:*": 32}');
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1798761600,23.0,12,1628536,1);
CREATE TABLE traffic (time integer primary key, hits real, misses real, evictions real, memory integer,
                                    connections integer, lag integer);
INSERT INTO "traffic" VALUES(1798763880,0.0,0.0,0.0,1628536,7,405);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1.79876388930500245096e+09,1.79876393541240382194e+09);
CREATE TRIGGER summarize after insert on minute begin
    insert into period values (new.shard, new.time / 14400 * 14400, new.commands, new.slowest,
                               new.memory, new.commands is not null)
    on conflict (time, shard) do update set
        commands = coalesce((commands * minutes + new.commands) / (minutes + 1), commands, new.commands),
        slowest = coalesce(max(slowest, new.slowest), slowest, new.slowest),
        memory = coalesce(max(memory, new.memory), memory, new.memory),
        minutes = minutes + (new.commands is not null);
end;
COMMIT;
