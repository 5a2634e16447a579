# shellcheck shell=sh
# Prints a line "running-PID NAME STAGE TOTAL BEGAN NOW DONE" for each snapshot that is being taken or verified
# (running.sh), for model/backup/running.py. The times are those of /proc/uptime. DONE is what the process has written:
# rclone reads many megabytes ahead, which are minutes on a thin link.
for file in "$FOLDER"/running-*; do
    # shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
    if [ "/proc/${file##*-}/fd/8" -ef "$file" ] && read -r pid work <"$file" && read -r now _ </proc/uptime; then
        echo "${file##*/} $work $now $(sed -n 's/^wchar: //p' "/proc/$pid/io")"
    fi
done 2>/dev/null
