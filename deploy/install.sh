#!/bin/sh
# Installs Trivet on the machines of nodes, over ssh as root, and starts each node as a service of systemd.
#
#   sh install.sh trivet-0.6.0.tgz n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
#
# The node n1 gets cluster/cluster.yml, its key in cluster/n1 and its certificate in tls/n1. The nodes of a new cluster need
# TRIVET_ADMIN_TOKEN too. TRIVET_HOLD_UPGRADE is passed on if it is set. Stops at the first command that fails, and can be run again.
set -eu
package=$1
shift

for node in "$@"; do
  id=${node%%=*} host=${node#*=}
  case $host in
    *:*) target="root@[$host]" ;;
    *) target=root@$host ;;
  esac
  scp "$package" "$target:/tmp/trivet.tgz"
  ssh "root@$host" npm install --global /tmp/trivet.tgz
  ssh "root@$host" 'id trivet > /dev/null 2>&1 || useradd --system --user-group trivet; mkdir -p -m 700 /var/lib/trivet'
  scp -pr cluster/cluster.yml "cluster/$id" "tls/$id/tls.crt" "tls/$id/tls.key" "$target:/var/lib/trivet/"
  {
    echo "TRIVET_NODE=$id"
    [ -z "${TRIVET_ADMIN_TOKEN:-}" ] || echo "TRIVET_ADMIN_TOKEN=$TRIVET_ADMIN_TOKEN"
    [ -z "${TRIVET_HOLD_UPGRADE:-}" ] || echo "TRIVET_HOLD_UPGRADE=$TRIVET_HOLD_UPGRADE"
  } | ssh "root@$host" 'umask 077 && cat > /var/lib/trivet/trivet.env'
  ssh "root@$host" chown -R trivet: /var/lib/trivet
  scp "$(dirname "$0")/trivet.service" "$target:/etc/systemd/system/"
  ssh "root@$host" 'systemctl enable trivet && systemctl restart trivet'
  echo "$id is started on $host"
done
