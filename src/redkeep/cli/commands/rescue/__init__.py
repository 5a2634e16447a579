"""``redkeep rescue``: recovers data from the disk of a lost or hacked host."""

from __future__ import annotations

import typer

from redkeep.cli.commands.rescue import databases, disk, rebuild, redis

rescue = typer.Typer(
    name="rescue",
    help="Recover data from the disk of a lost or hacked host.\n\n"
    "Example: redkeep rescue inspect root@203.0.113.9:/dev/vdb\n\n"
    "Redkeep runs no program from the disk. Mounting a disk can change it, so work on a copy of the disk.",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=False,
    no_args_is_help=True,
)
rescue.command("inspect")(disk.inspect)
rescue.command("extract")(disk.extract)
rescue.command("mysql")(databases.mysql)
rescue.command("postgres")(databases.postgres)
rescue.command("redis")(redis.redis)
rescue.command("plan")(rebuild.plan)
rescue.command("tar")(disk.tar)
rescue.command("runbook")(rebuild.runbook)
