# ---------------------------------------------------------------- who may confirm writes, and who may be elected
# model/failover/rule.py has the same rule with its reasons, and both pass the cases of tests/unit/failover/test_rule.py.
# Each argument is true or false, unless it is a number of seconds.

# may_confirm IS_CACHE HAS_ALL_REPLICAS HAS_MAJORITY IS_REPLACED
may_confirm() {
    if $1 || $2; then return 0; fi
    $3 && ! $4
}

# may_be_elected IS_CACHE MISSING LIMIT IS_OUTDONE: MISSING is empty if unknown.
may_be_elected() {
    if $4; then return 1; fi
    if $1; then return 0; fi
    [ -n "$2" ] && [ "$2" -le "$3" ]
}

# may_resume IS_CACHE MISSES_A_PEER HAS_WITNESS
may_resume() { $1 || ! $2 || $3; }

is_cache() { [ -n "${CACHE-}" ]; }

# truth COMMAND...: prints true or false.
truth() { if "$@"; then echo true; else echo false; fi; }
