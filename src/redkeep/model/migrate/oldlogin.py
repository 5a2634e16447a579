"""The user with which Redkeep logs in to old servers whose user ``default`` is off."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec

#: Names that user, if it is no account of the deployment file.
USER_VARIABLE = "REDKEEP_USER"


def old_user(spec: Spec, password: str, named: str) -> str:
    """Returns the ``named`` user, or else the first account that has this password. Empty for ``default``."""
    if spec.application.enabled:
        return ""
    hashed = hashlib.sha256(password.encode()).hexdigest()
    return named or next((name for name, each in spec.accounts.items() if hashed in each.password_sha256), "")
