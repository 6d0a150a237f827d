#!/bin/sh
# Installs a package on the named machines, and starts their nodes. The next release removes this script:
# run `trivet deploy` in the same directory instead, as the changelog of 0.8.0 describes.
#
#   sh install.sh trivet-0.8.0.tgz n1=10.0.0.1 n2=10.0.0.2 n3=admin@10.0.0.3
#
# A host without a user means root. The nodes of a new cluster need TRIVET_ADMIN_TOKEN, and TRIVET_HOLD_UPGRADE is passed on if it is set.
# Adding members, and removing keys and the admin's secret, is left to you.
set -eu
[ $# -ge 2 ] || { echo 'Give a package and at least one node: install.sh PACKAGE n1=HOST...' >&2 && exit 2; }
package=$1
shift

for node in "$@"; do
  shift
  case $node in
    *@*) set -- "$@" "$node" ;;
    *) set -- "$@" "${node%%=*}=root@${node#*=}" ;;
  esac
done
set -- deploy --install-only --package "$package" -- "$@"

# The installed command may be older than this script, and a clone has a Node of its own.
root=$(dirname "$0")/..
[ -e "$root/dist/cli/main.js" ] || exec trivet "$@"
node=$root/node_modules/node/bin/node
[ -x "$node" ] || node=node
exec "$node" "$root/dist/cli/main.js" "$@"
