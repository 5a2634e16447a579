"""``redkeep schema``"""

from __future__ import annotations

from redkeep.cli.options import JsonOption
from redkeep.cli.output import out_json


def schema(json: JsonOption = False) -> None:
    """Print the deployment file's JSON Schema, for editors.

    Example: redkeep schema > redkeep.schema.json
    """
    from redkeep.model.deploymentfile.load import json_schema

    out_json(json_schema())
