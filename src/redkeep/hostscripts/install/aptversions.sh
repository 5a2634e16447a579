#!/bin/sh
# Lists the available versions of PACKAGE. If REFRESH is not empty, updates the package lists first.
#include install/aptcommon.sh

[ -z "$REFRESH" ] || refresh
apt-cache policy "$PACKAGE"
apt-cache madison "$PACKAGE"
