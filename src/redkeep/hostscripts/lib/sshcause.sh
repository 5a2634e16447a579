# ssh_cause FILE: prints why ssh got no session, from its messages in the file. backup/sftp/trial.py has the same words.
# After refused logins, sshd drops connections for a while (PerSourcePenalties), so a refusal comes before a drop.
ssh_cause() {
    case $(grep -v '^debug' "$1" 2>/dev/null) in
        *"Can't open user config file"* | *'not accessible: No such file'*) echo no-key ;;
        *'IDENTIFICATION HAS CHANGED'* | *'no matching host key type'*) echo changed-host-key ;;
        *'Host key verification failed'*) echo unknown-host-key ;;
        *'Permission denied'* | *'Too many authentication failures'*) echo refused ;;
        *'subsystem request failed'*) echo no-sftp ;;
        *'Could not resolve hostname'* | *'connect to host'* | *'timed out'* | *'not responding'*) echo unreachable ;;
        *_exchange_identification* | *'Connection closed by'* | *'Connection reset by'*) echo dropped ;;
        *) echo other ;;
    esac
}

# ssh_words FILE: prints the last message of ssh in the file.
ssh_words() { grep -vE '^(debug|Connection closed.?$|Couldn.t read packet|Transferred: |Bytes per second)' "$1" 2>/dev/null | tail -n 1 | tr -d '\r'; }
