#!/bin/sh
# Runs as root on the machine of an SFTP store. Changes nothing. Prints lines of a word and its value:
#   closed PATH   a folder above FOLDER that other users cannot enter
#   foreign NAME  something in FOLDER that no backup has written
#   useradd yes   users can be created
#   free KIB      the free space for FOLDER
if command -v useradd >/dev/null; then echo "useradd yes"; fi
nearest=$FOLDER
while [ ! -e "${nearest:=/}" ]; do nearest=${nearest%/*}; done
df -Pk "$nearest" | awk 'NR == 2 { print "free", $4 }'
parent=${FOLDER%/*}
while [ -n "$parent" ]; do
    if [ -d "$parent" ] && [ -z "$(find "$parent/" -maxdepth 0 -perm -001)" ]; then echo "closed $parent"; fi
    parent=${parent%/*}
done
for entry in "$FOLDER"/* "$FOLDER"/.[!.]*; do
    case ${entry##*/} in
        '*' | '.[!.]*' | chains | *.json.bin* | [0-9][0-9][0-9][0-9][0-9][0-9][0-9][0-9]-* | .redkeep-*) ;;
        lost+found | @eaDir | .DS_Store) ;;
        *) echo "foreign ${entry##*/}" ;;
    esac
done
