# shellcheck shell=sh
# use_http_proxy FOLDER: exports the variables of the key http_proxy (usecases/apply/httpproxy.py). They have a password.
use_http_proxy() {
    # shellcheck source=/dev/null
    if [ -e "$1/http-proxy" ]; then . "$1/http-proxy"; fi
}
