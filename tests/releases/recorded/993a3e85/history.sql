BEGIN TRANSACTION;
CREATE TABLE disk (host text, time integer, free integer, primary key (time, host)) without rowid;
INSERT INTO "disk" VALUES('local',1798269758,78874423296);
CREATE TABLE incident (began real primary key, facts text not null);
INSERT INTO "incident" VALUES(1.79826976701024127004e+09,'{"began": 1798269767.0102413, "ended": 1798269769.7081087, "outages": [{"shard": 0, "began": 1798269767.0102413, "primary": "local:21530", "ended": 1798269768.5257134, "primary_after": "local:21532", "errors": {"local:21530": "no server listens there (connection refused)", "local:21532": "connection failed: connection closed by the server", "local:21531": "READONLY You can''t write against a read only replica."}}], "without_replica": [], "unreachable": false, "failover_possible": true, "missing": 0, "planned": "redkeep drill by root@vm", "interrupted": "", "announced": [], "delivered": {}, "unsent": {}, "log": []}');
CREATE TABLE minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
INSERT INTO "minute" VALUES(0,1798269720,8,10,1509368);
INSERT INTO "minute" VALUES(0,1798269780,15,64,1868808);
CREATE TABLE period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
INSERT INTO "period" VALUES(0,1798257600,11.5,64,1868808,2);
CREATE TABLE watched (began real primary key, ended real not null);
INSERT INTO "watched" VALUES(1798269758.02244,1.79826979499349236483e+09);
CREATE TRIGGER summarize after insert on minute begin
    insert into period
    values (new.shard, new.time / 14400 * 14400, new.commands, new.slowest, new.memory, 1)
    on conflict (time, shard) do update set commands = (commands * minutes + new.commands) / (minutes + 1),
        slowest = max(slowest, new.slowest), memory = max(memory, new.memory), minutes = minutes + 1;
end;
COMMIT;
