# ---------------------------------------------------------------- the layout of an append-only file
# Other scripts take all names from here. Paths are relative to a data folder. Redis 6 has one file. Later versions have
# a folder with a base, files of commands, and a manifest that lists them (aof.c). keys/datafiles/ is the Python side.
# shellcheck disable=SC2034 # each program uses only some of these variables
{
    AOF_SINGLE=appendonly.aof
    AOF_FOLDER=appendonlydir
    AOF_MANIFEST=$AOF_FOLDER/$AOF_SINGLE.manifest
    # Patterns, to be used without quotes.
    AOF_BASES="$AOF_FOLDER/$AOF_SINGLE.*.base.*"
    AOF_COMMANDS="$AOF_FOLDER/$AOF_SINGLE.*.incr.aof"
    AOF_TEXTS="$AOF_FOLDER/$AOF_SINGLE*.aof $AOF_FOLDER/$AOF_SINGLE $AOF_SINGLE" # all but a base in RDB format
    AOF_FILES="$AOF_SINGLE $AOF_FOLDER/$AOF_SINGLE*"
    # What a rewrite leaves when it is killed: its base, and after a full sync also its commands.
    AOF_TEMPORARY_BASES='temp-rewriteaof-*.aof'
    AOF_TEMPORARY_COMMANDS="$AOF_FOLDER/temp-*.incr"
    AOF_TEMPORARY="$AOF_TEMPORARY_BASES $AOF_FOLDER/temp-*"
    # All entries of a data folder that hold keys.
    DATA_NAMES="dump.rdb $AOF_SINGLE $AOF_FOLDER"
}

# has_aof [FOLDER]: true if a server that starts there finds an append-only file.
has_aof() { [ -e "${1:-.}/$AOF_MANIFEST" ] || [ -e "${1:-.}/$AOF_SINGLE" ]; }

# has_data_files [FOLDER]: true if it has a snapshot, or any part of an append-only file.
has_data_files() { [ -e "${1:-.}/dump.rdb" ] || [ -e "${1:-.}/$AOF_SINGLE" ] || [ -e "${1:-.}/$AOF_FOLDER" ]; }

# manifest_files TYPES: reads a manifest from standard input, and prints the names of its files of these types: b is the
# base, i a file of commands, and h a file that a rewrite has replaced. Names with other characters are left out.
manifest_files() (
    types=$1
    set -f
    while IFS= read -r line || [ -n "$line" ]; do
        listed='' kind=''
        # shellcheck disable=SC2086 # pairs of words, in any order
        set -- $line
        while [ $# -ge 2 ]; do
            case $1 in file) listed=$2 ;; type) kind=$2 ;; '#'*) break ;; esac
            shift 2
        done
        case $listed in '' | . | .. | *[!A-Za-z0-9._-]*) continue ;; esac
        case $kind in ["$types"]) echo "$listed" ;; esac
    done
)

# manifest_line NAME NUMBER TYPE: prints a line of a manifest.
manifest_line() { echo "file $1 seq $2 type $3"; }

# aof_parts [TYPES]: prints the paths of the files that a server loads, in that order.
# shellcheck disable=SC2120 # most programs want all types
aof_parts() (
    if [ ! -d $AOF_FOLDER ]; then
        if [ -e $AOF_SINGLE ] && [ $# = 0 ]; then echo $AOF_SINGLE; fi
    elif [ -r $AOF_MANIFEST ]; then
        for part in $(manifest_files "${1:-bi}" <$AOF_MANIFEST); do echo "$AOF_FOLDER/$part"; done
    fi
)

# last_commands: prints the path of the file that the server appends to; nothing for Redis 6.
last_commands() (
    for path in $(aof_parts i); do last=$path; done
    echo "${last-}"
)

# base_name NUMBER, commands_name NUMBER: print the name of such a file in the folder.
base_name() { echo "$AOF_SINGLE.$1.base.rdb"; }
commands_name() { echo "$AOF_SINGLE.$1.incr.aof"; }

# commands_number PATH: prints the number of a file of commands. Fails for any other name.
commands_number() {
    case $1 in *.incr.aof) set -- "${1%.incr.aof}" ;; *) return 1 ;; esac
    case ${1##*.} in '' | 0* | *[!0-9]* | ??????????*) return 1 ;; esac
    echo "${1##*.}"
}

# any_aof_names: prints the possible paths of append-only files below the present folder, under any name. Other people's
# servers can have their own appenddirname and appendfilename.
any_aof_names() {
    for manifest in */*.manifest; do
        printf '%s\n' "${manifest%.manifest}" "${manifest%.manifest}".*.rdb "${manifest%.manifest}".*.aof
    done
}

# began_directly NAME: reads a server's log from standard input. True if the server went straight from its previous file of
# commands to this one. After appendonly yes, it renames a temporary file instead.
began_directly() {
    case $(grep -aF 'AOF incr file' | grep -aF " $1" | tail -n 1) in *"Creating AOF incr file $1 "*) ;; *) return 1 ;; esac
}
