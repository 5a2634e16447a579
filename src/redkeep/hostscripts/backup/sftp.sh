# ---------------------------------------------------------------- a store that is reached by SFTP
# SFTP_KEY names the folder in backup/ with the key that apply has installed (backup/sftp/hostkey.py). Without that
# folder, ssh uses root's own keys. The operator's computer has no SFTP_KEY.

#include lib/sshcause.sh

# use_sftp_key: completes rclone's ssh command. rclone discards what ssh prints, so ssh gets a log of its own.
use_sftp_key() {
    if [ "${RCLONE_CONFIG_STORE_TYPE-}" != sftp ]; then return; fi
    local folder=$BASE/backup/${SFTP_KEY-} arguments=${RCLONE_CONFIG_STORE_SSH#ssh }
    # A name without a user has a meaning only on the operator's computer.
    if [ -n "${SFTP_KEY-}" ] && [[ -e $folder/config || $arguments != *@* ]]; then
        arguments="-F \"$folder/config\" store"
    fi
    SSH_LOG=$TEMP/ssh.log # a part of catalog has another TEMP
    export RCLONE_CONFIG_STORE_SSH="ssh -E \"$SSH_LOG\" $arguments"
}

# may_be_missing FOLDER: apply has made the top folder together with the key. Without it, a disk is not mounted.
may_be_missing() { [[ -n $1 || -z ${SFTP_KEY-} || ! -e $BASE/backup/$SFTP_KEY/config ]]; }

# sftp_error: prints the cause of rclone's last error, and the next step. Fails if rclone's own words are better.
sftp_error() {
    if [ "${RCLONE_CONFIG_STORE_TYPE-}" != sftp ]; then return 1; fi
    case $(tail -n 1 "$TEMP/store.log") in
        *'executable file not found'*) echo "no SSH session: the program ssh is missing; install OpenSSH's client" ;;
        *"couldn't initialise SFTP"* | *"couldn't connect SSH"* | *'connection lost'*) ssh_error ;;
        # On a full disk, rclone's stream can end without an error, and leave a short file.
        *SSH_FX_FAILURE* | *'corrupted on transfer'*) echo "it cannot write a file; check the free space at backup.to" ;;
        *'permission denied'* | *'directory not found'*)
            if [ -z "${SFTP_KEY-}" ]; then return 1; fi
            echo "the SSH key may not use the folder of the backups; if its disk is mounted, redkeep apply repairs that"
            ;;
        *) return 1 ;;
    esac
}

ssh_error() {
    local words
    words=$(ssh_words "$SSH_LOG")
    case ${SFTP_KEY:+host-}$(ssh_cause "$SSH_LOG") in
        host-no-key | host-unknown-host-key) echo "no SSH session: this host has no key for it; redkeep apply installs one" ;;
        host-refused) echo "no SSH session: it refuses this host's key; redkeep apply installs a new one" ;;
        host-changed-host-key)
            echo "no SSH session: its host key has changed; if it was reinstalled, redkeep apply installs a new key"
            ;;
        *no-sftp) echo "no SSH session: its sshd offers no SFTP; switch SFTP on there" ;;
        *unreachable) echo "no SSH session: $words; check that it runs and admits this machine, or change backup.to" ;;
        *dropped) echo "no SSH session: it closes the connection, as after refused logins; see the log of its sshd" ;;
        *) echo "no SSH session: ${words:-it has ended the SFTP session}; see the log of its sshd" ;;
    esac
}
