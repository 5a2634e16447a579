"""The sentences of the host scripts are translated only while ``scriptsentences.py`` has their exact words."""

import ast
import re
from pathlib import Path

import redkeep
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated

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


def test_each_reason_with_which_a_script_fails_reaches_the_user_in_chinese():
    scripts = "".join(path.read_text() for path in (PACKAGE / "hostscripts").rglob("*.sh"))
    reasons = re.findall(r'\b(?:fail|record_failure|go_back) "((?:\$\([^)]*\)|[^"])+)"', scripts)
    printed = [re.sub(r"\$(\(\(.*?\)\)|\([^)]*\)|\{[^}]*\}|\w+)", "42", reason) for reason in reasons]
    is_english = re.compile("[a-z]+ [a-z]+ [a-z]+").search
    assert len(list(filter(is_english, printed))) > 20
    assert [text for text in printed if is_english(translated(recognized(text, "zh"), "zh"))] == []
