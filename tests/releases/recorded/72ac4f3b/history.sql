BEGIN TRANSACTION;
CREATE TABLE alerts (id integer primary key check (id = 1), facts text not null);
INSERT INTO "alerts" VALUES(1,'{"warned_at": {"updates: valkey-server 9.1.5": 1799522575.461362, "updates": 1799522575.461362, "kept local:16871/20270109-192310": 1799522598.3690965}, "warnings": [], "failures": {}}');
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1799522567,79046197248);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1799522587.1015859,'{"began": 1799522587.1015859, "ended": 1799522589.9282064, "outages": [{"shard": 0, "began": 1799522587.1015859, "primary": "local:16871", "ended": 1799522588.8559198, "primary_after": "local:16872", "errors": {"local:16871": "no server listens there (connection refused)", "local:16872": "connection failed: connection closed by the server", "local:16873": "READONLY You can''t write against a read only replica."}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by root@vm", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": [[1799522587.0, "local", "redkeep drill caused a fault"], [1799522587.1, "local:16872", "lost the connection to its primary"], [1799522587.1, "local:16873", "lost the connection to its primary"], [1799522587.999, "local:16871", "was killed (SIGKILL); a drill caused this"], [1799522588.502, "local:16874", "Sentinels agree that the primary 127.0.0.1:16871 is down"], [1799522588.525, "local:16875", "Sentinels agree that the primary 127.0.0.1:16871 is down"], [1799522588.733, "local:16872", "became a primary"], [1799522588.89, "local:16873", "became a replica of 127.0.0.1:16872"], [1799522588.891, "local:16876", "this host''s Sentinel learned of a failover from 127.0.0.1:16871 to 127.0.0.1:16872"], [1799522588.892, "local:16875", "this host''s Sentinel learned of a failover from 127.0.0.1:16871 to 127.0.0.1:16872"], [1799522588.904, "local:16873", "caught up with its primary"], [1799522589.957, "local:16874", "this host''s Sentinel learned of a failover from 127.0.0.1:16871 to 127.0.0.1:16872"], [1799522590.361, "local:16871", "started (version 9.1.0)"]]}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1799522520,20,17,1602440);
INSERT INTO "minute" VALUES(0,1799522580,16,8,1892688);
CREATE TABLE patterns (time integer primary key, sizes text not null);
INSERT INTO "patterns" VALUES(1799522571,'{"orders:*": 32}');
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1799510400,18.0,17,1892688,2);
CREATE TABLE traffic (time integer primary key, hits real, misses real, evictions real, memory integer,
                                    connections integer, lag integer);
INSERT INTO "traffic" VALUES(1799522520,0.0,0.0,0.0,1602440,8,0);
INSERT INTO "traffic" VALUES(1799522580,0.0,0.0,0.0,1892688,7,0);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1799522567.7710533,1799522614.4021456);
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
