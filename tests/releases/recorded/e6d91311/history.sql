BEGIN TRANSACTION;
CREATE TABLE alerts (id integer primary key check (id = 1), facts text not null);
INSERT INTO "alerts" VALUES(1,'{"warned_at": {"kept local:15939/20270102-152918": 1798903767.701429}, "warnings": [], "failures": {}}');
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1798903739,82039590912);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1.79890375460141968728e+09,'{"began": 1798903754.6014197, "ended": 1798903758.3895235, "outages": [{"shard": 0, "began": 1798903754.6014197, "primary": "local:15939", "ended": 1798903756.3255606, "primary_after": "local:15941", "errors": {"local:15939": "no server listens there (connection refused)", "local:15940": "READONLY You can''t write against a read only replica.", "local:15941": "connection failed: connection closed by the server"}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by ops@laptop", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": [[1798903754.0, "local", "redkeep drill caused a fault"], [1798903754.532, "local:15940", "lost the connection to its primary"], [1798903754.532, "local:15941", "lost the connection to its primary"], [1798903754.999, "local:15939", "was killed (SIGKILL); a drill caused this"], [1798903755.938, "local:15943", "Sentinels agree that the primary 127.0.0.1:15939 is down"], [1798903755.943, "local:15944", "Sentinels agree that the primary 127.0.0.1:15939 is down"], [1798903756.181, "local:15941", "became a primary"], [1798903756.91, "local:15942", "Sentinels agree that the primary 127.0.0.1:15939 is down"], [1798903757.061, "local:15940", "became a replica of 127.0.0.1:15941"], [1798903757.061, "local:15943", "this host''s Sentinel learned of a failover from 127.0.0.1:15939 to 127.0.0.1:15941"], [1798903757.062, "local:15942", "this host''s Sentinel learned of a failover from 127.0.0.1:15939 to 127.0.0.1:15941"], [1798903757.067, "local:15940", "caught up with its primary"], [1798903758.092, "local:15944", "this host''s Sentinel learned of a failover from 127.0.0.1:15939 to 127.0.0.1:15941"], [1798903758.714, "local:15939", "started (version 9.1.0)"], [1798903759.045, "local:15939", "has loaded a full copy from its primary"]]}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1798903680,18,12,1646696);
INSERT INTO "minute" VALUES(0,1798903740,18,13,1648976);
CREATE TABLE patterns (time integer primary key, sizes text not null);
INSERT INTO "patterns" VALUES(1798903745,'{"orders:*": 32}');
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1798891200,18.0,13,1648976,2);
CREATE TABLE traffic (time integer primary key, hits real, misses real, evictions real, memory integer,
                                    connections integer, lag integer);
INSERT INTO "traffic" VALUES(1798903680,0.0,0.0,0.0,1646696,8,135);
INSERT INTO "traffic" VALUES(1798903740,0.0,0.0,0.0,1648976,7,270);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1.79890373959109258657e+09,1.79890377672806644438e+09);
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
