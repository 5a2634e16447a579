"""``redkeep completion``"""

from __future__ import annotations

from typing import Annotated, Literal

import typer

from redkeep.cli.output import out


def completion(
    shell: Annotated[
        Literal["bash", "zsh", "fish"], typer.Argument(metavar="SHELL", help="bash, zsh or fish.")
    ],
) -> None:
    """Print the script for Tab completion in your shell.

    Example: redkeep completion bash

    To set this up for every new terminal, run 'redkeep --install-completion' once.
    """
    from typer._completion_shared import get_completion_script

    out(get_completion_script(prog_name="redkeep", complete_var="_REDKEEP_COMPLETE", shell=shell))
