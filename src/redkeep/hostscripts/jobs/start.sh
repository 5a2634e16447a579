#!/bin/sh
# Starts the job of FOLDER in the background (run/jobs/job.py). Exits with 4 if it runs already.
# Standard input has two lines: the job's public record, and its request. PYTHON runs it, with MODULES as its path.
# LAUNCH is the command that starts a transient unit, or is empty on a host without systemd.
# HAS_ABOUT is empty for a job that only helps another one, so that no operator needs to see its end.
#include lib/jobs.sh
set -e
umask 077
mkdir -p "$FOLDER/work"
cd "$FOLDER"
exec 8>>starting
flock -w 60 8
flock -w 1 running true || exit 4 # look.sh holds this lock only for an instant
print_if_killed "$FOLDER" >>../log || true
rm -f pid about state events told-* log unseen
cat >request
: >events
[ -z "$HAS_ABOUT" ] || : >unseen
# The job holds the lock "running" as long as it lives, so the lock is also right after a kill or a reboot.
cat >run <<'END'
cd "${0%/*}" && umask 077 && exec 7>>running </dev/null >>log 2>&1 && flock -w 10 7 || exit
{ read -r python && read -r PYTHONPATH; } <program
echo 900 >/proc/self/oom_score_adj # before a server, but after the temporary servers that it starts
export PYTHONPATH LC_ALL=C PYTHONUTF8=1 PYDANTIC_DISABLE_PLUGINS=__all__
head -n 1 request >about.new && mv about.new about && echo $$ >pid && exec "$python" -P -m redkeep.run.jobs.worker
END
printf '%s\n' "$PYTHON" "$MODULES" >program
if [ "$LAUNCH" ]; then
    eval "$LAUNCH"' /usr/bin/env sh "$FOLDER/run"' 8>&- || { rm -f request && exit 1; }
else
    setsid sh "$FOLDER/run" </dev/null >/dev/null 2>&1 8>&- &
fi
tries=0
until [ -s pid ]; do
    tries=$((tries + 1))
    [ $tries -lt 1500 ] || { rm -f request && echo "the job did not start: $(tail -n 1 log)" >&2 && exit 1; }
    sleep 0.02
done
