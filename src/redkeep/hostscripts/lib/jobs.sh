# ---------------------------------------------------------------- how a job has ended; run/jobs/worker.py lists its files

# job_has_ended FOLDER: the job holds this lock as long as it lives.
job_has_ended() { [ -s "$1/about" ] && flock -s -n "$1/running" true; }

# job_is_given_up FOLDER: it has ended without a result, and no command has shown that. In Python: `JobView.is_given_up`.
# shellcheck disable=SC2329 # only the alerts call it
job_is_given_up() { [ -e "$1/unseen" ] && job_has_ended "$1" && ! grep -qs '^{"result": ' "$1/events"; }

# print_if_killed FOLDER: prints the line of jobs/log that a killed job could not write.
print_if_killed() {
    if job_has_ended "$1" && ! grep -qs '"about": null' "$1/about" && ! grep -qs '"ended": [0-9.]*}$' "$1/events"; then
        echo "$(stat -c %Y "$1/about" "$1/state" "$1/events" 2>/dev/null | sort -n | tail -n 1) ${1##*/}"
    fi
}
