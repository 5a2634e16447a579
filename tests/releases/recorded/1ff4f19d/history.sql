BEGIN TRANSACTION;
CREATE TABLE alerts (id integer primary key check (id = 1), facts text not null);
INSERT INTO "alerts" VALUES(1,'{"warned_at": {"updates: valkey-server 9.1.5": 1799084936.2851832, "updates": 1799084936.2851832, "kept local:16881/20270104-174906": 1799084953.907398}, "warnings": [], "failures": {}}');
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1799084926,83033870336);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1.79908494180146408085e+09,'{"began": 1799084941.801464, "ended": 1799084946.7196043, "outages": [{"shard": 0, "began": 1799084941.801464, "primary": "local:16881", "ended": 1799084943.4594593, "primary_after": "local:16882", "errors": {"local:16881": "no server listens there (connection refused)", "local:16882": "connection failed: [Errno 104] Connection reset by peer", "local:16883": "READONLY You can''t write against a read only replica."}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by ops@laptop", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": [[1799084941.0, "local", "redkeep drill caused a fault"], [1799084941.781, "local:16882", "lost the connection to its primary"], [1799084941.781, "local:16883", "lost the connection to its primary"], [1799084941.999, "local:16881", "was killed (SIGKILL); a drill caused this"], [1799084943.165, "local:16886", "Sentinels agree that the primary 127.0.0.1:16881 is down"], [1799084943.281, "local:16885", "Sentinels agree that the primary 127.0.0.1:16881 is down"], [1799084943.351, "local:16882", "became a primary"], [1799084944.177, "local:16884", "Sentinels agree that the primary 127.0.0.1:16881 is down"], [1799084944.978, "local:16883", "became a replica of 127.0.0.1:16882"], [1799084944.978, "local:16884", "this host''s Sentinel learned of a failover from 127.0.0.1:16881 to 127.0.0.1:16882"], [1799084944.979, "local:16885", "this host''s Sentinel learned of a failover from 127.0.0.1:16881 to 127.0.0.1:16882"], [1799084945.291, "local:16883", "caught up with its primary"], [1799084946.443, "local:16886", "this host''s Sentinel learned of a failover from 127.0.0.1:16881 to 127.0.0.1:16882"], [1799084946.829, "local:16881", "started (version 9.1.0)"], [1799084947.486, "local:16881", "has loaded a full copy from its primary"]]}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1799084880,17,12,1621008);
INSERT INTO "minute" VALUES(0,1799084940,17,33,1943560);
INSERT INTO "minute" VALUES(0,1799085000,16,15,2432208);
INSERT INTO "minute" VALUES(0,1799085060,15,4,2459880);
INSERT INTO "minute" VALUES(0,1799085120,17,7,2459880);
CREATE TABLE patterns (time integer primary key, sizes text not null);
INSERT INTO "patterns" VALUES(1799084932,'{"orders:*": 32}');
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1799078400,16.4,33,2459880,5);
CREATE TABLE traffic (time integer primary key, hits real, misses real, evictions real, memory integer,
                                    connections integer, lag integer);
INSERT INTO "traffic" VALUES(1799084880,0.0,0.0,0.0,1621008,7,0);
INSERT INTO "traffic" VALUES(1799084940,0.0,0.0,0.0,1943560,8,0);
INSERT INTO "traffic" VALUES(1799085000,4.56909755334789124958e+00,0.0,0.0,2432208,7,284);
INSERT INTO "traffic" VALUES(1799085060,0.0,0.0,0.0,2459880,7,135);
INSERT INTO "traffic" VALUES(1799085120,0.0,0.0,0.0,2459880,7,270);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1.79908492608396482466e+09,1.79908517823390841482e+09);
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
