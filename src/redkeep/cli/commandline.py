"""Registers the commands, loads them on demand, and formats their help.

Each command imports the code that does its work only when it runs, so that its help and completion are fast.
"""

from __future__ import annotations

import textwrap
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import Any, cast

import typer
from typer._coercion import bool_flag_type_descriptor
from typer.core import TyperCommand, TyperGroup, TyperOption

from redkeep.cli.conversion import Conversion, type_name
from redkeep.cli.output import CommandLineError, out, out_verbatim
from redkeep.cli.translatedhelp import TranslatingFormatter, summary
from redkeep.messages import tr
from redkeep.messages.language import ENGLISH, language
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.advice import SUBJECT, Run

#: Help section -> command -> the first sentence of its help, so that ``--help`` imports no command.
#: Command NAME is the function or Typer group NAME in ``cli/commands/NAME``.
COMMANDS = {
    tr("Set up"): {
        "demo": "Try Redkeep on this computer: watch a failover.",
        "size": "Find out which cloud servers you need for your data and traffic.",
        "bench": "Measure throughput and latency of a server, or compare two servers.",
        "init": "Write a deployment file.",
        "plan": "Show what 'redkeep apply' would change, and why.",
        "apply": "Create or change the servers to match the deployment file.",
        "url": "Print connection URLs for applications.",
        "client": "Print settings for an application's client library.",
        "migrate": "Move a running Redis or Valkey into a new deployment.",
    },
    tr("Inspect"): {
        "status": "Show servers, roles, memory and replication lag.",
        "cli": "Open redis-cli or valkey-cli, already connected.",
        "check": "Find what is wrong with a Redis or Valkey deployment.",
        "top": "Show what the servers are busy with: commands, keys, clients.",
        "keys": "Show what fills the memory: patterns of keys, and the largest keys.",
        "explain": "Explain an error, a finding, or how Redis works.",
        "log": "Show what happened: failovers, restarts, crashes, and changes.",
        "history": "Show when writes failed, for how long, and why.",
    },
    tr("Change"): {
        "switchover": "Make a replica the primary, without losing a write.",
        "reshard": "Move hash slots between shards while applications run.",
        "restart": "Restart servers one by one, without losing a write.",
        "update": "Install the newest fix, and restart what is outdated.",
        "rotate": "Replace passwords and TLS certificates while applications run.",
        "release": "Stop managing a deployment, but keep it running.",
        "destroy": "Stop the servers and remove them from their hosts.",
    },
    tr("Prepare for failures"): {
        "watch": "Send a message when writes fail, and when they work again.",
        "drill": "Cause a fault on purpose, and measure the outage.",
        "backup": "Take encrypted backups, and let the engine verify each.",
    },
    tr("Recover"): {
        "promote": "Replace a primary that is down by its replica.",
        "salvage": "Start a server whose data files are damaged.",
        "kept": "Find and restore writes that a failover or a crash dropped.",
        "restore": "Restore all keys, or selected keys, from a backup.",
        "rescue": "Recover data from the disk of a lost or hacked host.",
    },
    tr("Other"): {
        "schema": "Print the deployment file's JSON Schema, for editors.",
        "completion": "Print the script for Tab completion in your shell.",
    },
}
NAMES = [name for names in COMMANDS.values() for name in names]
#: Commands that the help does not list. A release had them, so scripts might use them.
HIDDEN_NAMES = ("recover",)
#: Parameter type -> placeholder in the help. Other types use the option's name. With None, Typer lists the choices.
_METAVARS = {"path": "PATH", "int range": "N", "float range": "N", "int": "N", "float": "N", "choice": None}
#: In the help, an option that needs more columns than this gets its description on the next line.
_MAX_OPTION_WIDTH = 22


def _print_help(ctx: Any, param: Any, requested: bool) -> None:
    """Unlike Typer's callback, it treats a closed pipe and a full disk as every other output does."""
    if requested and not ctx.resilient_parsing:
        out_verbatim(ctx.get_help())
        ctx.exit()


class _TranslatedHelp:
    def get_help_option(self, ctx: Any) -> Any:
        option = cast(Any, super()).get_help_option(ctx)
        option.callback = _print_help
        return option

    def get_help(self: Any, ctx: Any) -> str:
        formatter = ctx.make_formatter()
        if language() != ENGLISH:
            formatter = TranslatingFormatter(width=formatter.width)
        self.format_help(ctx, formatter)
        return str(formatter.getvalue().rstrip("\n"))

    def get_short_help_str(self: Any, limit: int = 45) -> str:
        return str(cast(Any, super()).get_short_help_str(limit)) if language() == ENGLISH else summary(self)

    def shell_complete(self, ctx: Any, incomplete: str) -> Any:
        items = cast(Any, super()).shell_complete(ctx, incomplete)
        for item in items:
            item.help = item.help and translated(tr(item.help))
        return items


class _OwnConversion:
    def get_params(self, ctx: Any) -> Any:
        """Typer adds the options for help and completion after it has made the command."""
        params = cast(Any, super()).get_params(ctx)
        for param in params:
            param._runtime_param = Conversion()
        return params


class Command(_OwnConversion, _TranslatedHelp, TyperCommand):
    """Adds ``--verbose`` to every command, and formats the help of its options.

    ``main.py`` and ``terminal.py`` read ``--verbose`` directly from the arguments.
    """

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        text = "Show every step, and the Python traceback of an error."
        self.params.append(
            TyperOption(
                param_decls=["-v", "--verbose"],
                type_descriptor=bool_flag_type_descriptor(),
                is_flag=True,
                default=False,
                expose_value=False,
                help=text,
            )
        )
        for param in cast(list[Any], self.params):
            name = max(param.opts, key=len).lstrip("-").upper()
            param.metavar = param.metavar or _METAVARS.get(type_name(param), name)
            param.type_descriptor.parameter_info.case_sensitive = False

    def invoke(self, ctx: Any) -> Any:
        from redkeep.cli.outputfiles import OUTPUTS, refuse_other_files
        from redkeep.cli.subject import subject_of

        SUBJECT.set(subject_of(ctx))
        for param in self.params:
            option = f"{ctx.command_path.partition(' ')[2]} {max(param.opts, key=len)}"
            if option in OUTPUTS and ctx.params[param.name]:
                refuse_other_files(option, ctx.params[param.name])
        return super().invoke(ctx)

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        arguments = [param for param in self.params if param.param_type_name == "argument"]
        return ["[OPTIONS]"] + [
            str(each.metavar) if each.required or str(each.metavar).startswith("[") else f"[{each.metavar}]"
            for each in arguments
        ]

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Lists the arguments and options. Typer would print a range as ``1<=x<=9``, and break lines at hyphens."""
        sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
        for param in self.get_params(ctx):
            if record := param.get_help_record(ctx):
                title = getattr(param, "rich_help_panel", None) or f"{param.param_type_name.capitalize()}s"
                name = param.metavar if param.param_type_name == "argument" else record[0]
                sections.setdefault(title, []).append((str(name), _description(param)))
        for title, rows in sections.items():
            if not rows:
                continue
            if language() != ENGLISH:
                with formatter.section(title):
                    formatter.write_dl(rows, col_max=_MAX_OPTION_WIDTH)
                continue
            formatter.write(f"\n{title}:\n")
            width = max((len(name) for name, _ in rows if len(name) <= _MAX_OPTION_WIDTH), default=2)
            for name, description in rows:
                lines = []
                for paragraph in description.splitlines():
                    lines += textwrap.wrap(
                        paragraph,
                        formatter.width - width - 4,
                        subsequent_indent="  " if paragraph.startswith("- ") else "",
                        break_on_hyphens=False,
                    )
                line_break = "\n" + " " * (width + 4)
                start = f"  {name:<{width}}  " if len(name) <= width else f"  {name}{line_break}"
                formatter.write(start + line_break.join(lines) + "\n")

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        typed = list(args)  # the parser empties the list
        try:
            self._refuse_repeated(ctx, typed)
            return super().parse_args(ctx, args)
        except typer.TyperException as error:
            into = ctx.params.get("into") or ctx.params.get("file")
            if ctx.command_path.split()[1:] in (["restore"], ["migrate"]) and into:
                from redkeep.cli.datafiles import refuse_data_files

                # The files of several shards are too many arguments.
                words = [word for before, word in pairwise(["", *typed]) if before != "--out"]
                refuse_data_files(str(self.name), words, Path(into))
            cast(Any, error).ctx = ctx  # some errors do not say which command failed
            raise

    def _refuse_repeated(self, ctx: Any, args: list[str]) -> None:
        """Typer would use the last value of an option, and drop the others without a word."""
        if ctx.resilient_parsing:  # Tab completion
            return
        _, _, given = cast(Any, self).make_parser(ctx).parse_args(list(args))
        for param in given:
            takes_one = param.param_type_name == "option" and not (param.is_flag or param.multiple)
            if takes_one and given.count(param) > 1:
                option = max(param.opts, key=len)
                raise CommandLineError(
                    tr("{option} takes one value, but was given more than once", option=option),
                    where=ctx.command_path,
                    next=tr("give {option} once", option=option),
                )


def _description(param: Any) -> str:
    """Returns the help of an argument or option, followed by its range and default. An empty default is left out."""
    text = tr(str(param.help))
    if param.max:
        text += tr(" Range: {least:g} to {most:g}.", least=param.min, most=param.max)
    if param.required:
        return text + tr(" Required.")
    return text + tr(" Default: {value}.", value=param.default) if param.default else text


class Group(_OwnConversion, _TranslatedHelp, TyperGroup):
    """A command with subcommands."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        typed = list(args)
        try:
            return super().resolve_command(ctx, args)
        except typer.TyperException as error:
            from redkeep.cli.guesses import advice_for, is_known

            group = ctx.command_path.partition(" ")[2]
            if not (advice := advice_for(group, typed, _subcommands())):
                raise
            what = error.format_message().rstrip(".")
            if is_known(typed[0]) or typed[0] in NAMES:
                what = f"No such command {typed[0]!r}"
            if not advice.endswith("--help") or "; " in advice:
                advice += "; " + tr("all commands: {help}", help=Run(group, "--help"))
            raise CommandLineError(recognized(what), where=ctx.command_path, next=advice) from None

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        if language() == ENGLISH:
            super().format_commands(ctx, formatter)
            return
        with formatter.section("Commands"):
            formatter.write_dl([(name, summary(c)) for name, c in self.commands.items() if not c.hidden])


class LazyGroup(Group):
    """Imports only the command that the user runs: importing all of them takes 20 ms."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        # For an unknown name, load all commands, so that the error can suggest a similar one.
        for name in [cmd_name] if cmd_name in (*NAMES, *HIDDEN_NAMES) else NAMES:
            if name not in self.commands:
                self.commands[name] = _load_command(name)
        return super().get_command(ctx, cmd_name)

    def list_commands(self, ctx: Any) -> list[str]:
        """The names that shell completion offers."""
        return NAMES

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        for title, summaries in COMMANDS.items():
            with formatter.section(title):
                formatter.write_dl(list(summaries.items()), col_max=12)


def _subcommands() -> dict[str, list[str]]:
    """Returns command -> its subcommands. Imports every command."""
    return {name: [*getattr(_load_command(name), "commands", ())] for name in NAMES}


def _load_command(name: str) -> Any:
    command = getattr(import_module(f"redkeep.cli.commands.{name}"), name)
    parent = typer.Typer(rich_markup_mode=None, add_completion=False)
    if isinstance(command, typer.Typer):
        parent.add_typer(command, name=name, cls=command.info.cls or Group)
        for subcommand in command.registered_commands:
            subcommand.cls = Command
    else:
        parent.command(name, cls=Command)(command)
    return typer.main.get_group(parent).commands[name]


app = typer.Typer(
    name="redkeep",
    cls=LazyGroup,
    help="Deploy and operate Redis and Valkey on your hosts, over SSH.\n\nExample: redkeep demo\n\n"
    "You describe the servers in a deployment file (redkeep.yaml). To write one, run 'redkeep init'. "
    "For help on a command, run 'redkeep COMMAND --help'.",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


def _print_version(requested: bool) -> None:
    if requested:
        from redkeep import __version__

        out(f"redkeep {__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: bool = typer.Option(
        False, "--version", callback=_print_version, is_eager=True, help="Print the version."
    ),
) -> None:
    """Declares the options of ``redkeep`` itself."""


def run(arguments: list[str]) -> int:
    """Runs a command and returns its exit status. Raises ``CommandLineError`` for invalid arguments."""
    try:
        status = app(arguments, prog_name="redkeep", standalone_mode=False)
    except typer.TyperException as error:
        context = getattr(error, "ctx", None)
        command = context.command_path if context else "redkeep"
        hint: str = Run(command.partition(" ")[2], "--help")
        options = {option for param in context.command.params for option in param.opts} if context else set()
        if "--account" in options and getattr(getattr(error, "param", None), "name", "") == "user":
            hint = tr("for an account of the deployment file: {command} --account NAME", command=command)
        if context and context.info_name == "cli" and hasattr(error, "possibilities"):  # an unknown option
            hint = tr("if it is meant for redis-cli, put -- before it, as in: redkeep cli -- --scan")
        if arguments[:1] in (["-f"], ["--file"]) and set(arguments[2:3]) & {*NAMES}:
            moved = Run(arguments[2], *arguments[3:], *arguments[:2]).conditional
            hint = tr("options follow the command: {command}", command=moved)
        if arguments[:2] in (["status", "backup"], ["status", "backups"]):
            hint = Run("backup list")
        raise CommandLineError(
            recognized(error.format_message().replace("\n\t", " ").rstrip(".")),
            where=command,
            next=hint,
        ) from None
    except typer.Abort:
        raise KeyboardInterrupt from None
    return status if isinstance(status, int) else 0
