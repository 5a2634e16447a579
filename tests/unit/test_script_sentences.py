"""The sentences of the host scripts are translated only while ``scriptsentences.py`` has their exact words."""

import ast
import re
from pathlib import Path

import redkeep

PACKAGE = Path(redkeep.__file__).parent


def test_each_listed_sentence_is_in_a_script():
    scripts = "".join(path.read_text() for path in (PACKAGE / "hostscripts").rglob("*.sh"))
    _, _, *calls = ast.parse((PACKAGE / "messages/scriptsentences.py").read_text()).body
    sentences = [call.value.args[0].value for call in calls]
    patterns = {text: ".+".join(map(re.escape, re.split(r"\{\w+\}", text))) for text in sentences}
    assert sentences
    assert [
        text for text, pattern in patterns.items() if not re.search(pattern.removeprefix(".+"), scripts)
    ] == []
