BEGIN TRANSACTION;
CREATE TABLE alerts (id integer primary key check (id = 1), facts text not null);
INSERT INTO "alerts" VALUES(1,'{"warned_at": {"kept local:19540/20261230-070932": 1798614579.697505}, "warnings": [], "failures": {}}');
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1798614555,82306715648);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1.79861456810062551501e+09,'{"began": 1798614568.1006255, "ended": 1798614570.8132792, "outages": [{"shard": 0, "began": 1798614568.1006255, "primary": "local:19540", "ended": 1798614569.7774935, "primary_after": "local:19542", "errors": {"local:19540": "no server listens there (connection refused)", "local:19541": "READONLY You can''t write against a read only replica.", "local:19542": "connection failed: [Errno 104] Connection reset by peer"}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by ops@laptop", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": [[1798614568.0, "local", "redkeep drill caused a fault"], [1798614568.053, "local:19541", "lost the connection to its primary"], [1798614568.054, "local:19542", "lost the connection to its primary"], [1798614568.999, "local:19540", "was killed (SIGKILL); a drill caused this"], [1798614569.406, "local:19546", "Sentinels agree that the primary 127.0.0.1:19540 is down"], [1798614569.48, "local:19547", "Sentinels agree that the primary 127.0.0.1:19540 is down"], [1798614569.647, "local:19542", "became a primary"], [1798614570.409, "local:19545", "Sentinels agree that the primary 127.0.0.1:19540 is down"], [1798614570.534, "local:19547", "this host''s Sentinel learned of a failover from 127.0.0.1:19540 to 127.0.0.1:19542"], [1798614570.535, "local:19541", "became a replica of 127.0.0.1:19542"], [1798614570.538, "local:19545", "this host''s Sentinel learned of a failover from 127.0.0.1:19540 to 127.0.0.1:19542"], [1798614570.547, "local:19541", "caught up with its primary"], [1798614571.606, "local:19546", "this host''s Sentinel learned of a failover from 127.0.0.1:19540 to 127.0.0.1:19542"]]}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1798614540,13,44,1561736);
CREATE TABLE patterns (time integer primary key, sizes text not null);
INSERT INTO "patterns" VALUES(1798614558,'{"orders:*": 32}');
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1798603200,13.0,44,1561736,1);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1.79861455554216933248e+09,1.79861459248555707931e+09);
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
