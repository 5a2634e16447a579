"""Finds the account that the option ``--account`` names, and its password."""

from __future__ import annotations

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.problems import did_you_mean
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.hostfiles.acl import APP, account_role
from redkeep.run.session import Session


def check_account(spec: Spec, name: str) -> None:
    """Raises ``UsageError`` if the deployment file has no such account."""
    if name not in spec.accounts:
        hint = did_you_mean(name, spec.accounts) if spec.accounts else ""
        if not hint.endswith("?"):
            hint = (
                tr("choose one of: {names}", names=", ".join(spec.accounts))
                if spec.accounts
                else tr("add the key `accounts`")
            )
        raise UsageError(
            tr("the deployment file has no account {name}", name=name[:80]), where="--account", next=hint
        )


def chosen_account(spec: Spec, name: str, user: str = "app") -> str:
    """Returns the account to log in with; empty for the user ``default`` and for Redkeep's own users.

    While ``default`` is switched off, the only account takes its place. Raises ``UsageError``.
    """
    if name and user != "app":
        raise UsageError(
            tr("--account and --user name two users"), where="--account", next=tr("leave out one of them")
        )
    if name not in ("", APP):
        check_account(spec, name)
        if not spec.accounts[name].enabled:
            hint = tr("remove its `enabled: false`, then run {apply}", apply=Run("apply"))
            raise UsageError(
                tr("the account {name} is switched off", name=name), where=f"accounts.{name}", next=hint
            )
        return name
    if user != "app" or spec.application.enabled:
        return ""
    usable = [each for each, account in spec.accounts.items() if account.enabled]
    if len(usable) == 1 and not name:
        return usable[0]
    hint = tr("add --account NAME, with one of: {names}", names=", ".join(usable or spec.accounts))
    raise UsageError(tr("the user default is switched off"), where="application.enabled", next=hint)


def account_password(deployment: Session, name: str) -> str:
    """Raises ``UsageError`` until ``apply`` has created the account."""
    stored = deployment.local_state.load_secrets()
    if stored is None or account_role(name) not in stored.passwords:
        raise UsageError(
            tr("the account {name} does not exist yet", name=name),
            where=str(deployment.file),
            next=Run("apply"),
        )
    return deployment.secrets.accounts[name]
