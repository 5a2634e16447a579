# shellcheck shell=sh
# A server undoes a short write by truncating its append-only file. After a rewrite, it has that file open without
# O_APPEND, so its next write leaves zeros: a hole. A further short write then cuts off acknowledged commands (aof.c).

# line_of_hole: reads commands from standard input, and prints the number of the first line that begins with a hole.
# A value can look the same, but it follows its length. The line before a hole looks like a length only if it is a value.
line_of_hole() {
    tr -s '\0' | grep -anP -B 2 '^\x00(\*[1-9]\d*|#TS:\d+)\r$' | cut -b -40 | {
        before='' second_before=''
        while IFS= read -r line; do
            number=${line%%[:-]*}
            case ${line#"$number"},$before,$second_before in
                :*,\$[0-9]*,\$"${#before}") ;;
                :*,\$[0-9]*,* | -*)
                    second_before=$before
                    before=${line#*[:-]}
                    before=${before%?}
                    continue
                    ;;
            esac
            echo "$number"
            break
        done
    }
} 2>/dev/null
