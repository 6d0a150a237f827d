#!/bin/sh
# Makes a certificate for each node, signed by a CA of your own. Makes the CA too if the working directory has none.
#
#   sh certificates.sh n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
#
# Without a node, it makes only the CA.
# ca.key and ca.crt are the CA. tls/n1/tls.key and tls/n1/tls.crt belong on the machine of n1.
set -eu
umask 077
# `trivet deploy` has the certificates put elsewhere.
output=${CERTIFICATES_DIRECTORY:-tls}

fail() { echo "$1" >&2 && exit 1; }

# The LibreSSL of macOS would spell out the curve, and sign with SHA-1. Clients refuse both.
new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve -out "$1"; }

# Signs the request. The certificate is valid from an hour ago, because a client's clock may be behind. Before OpenSSL 3.4,
# only `openssl ca` can set that date. The zone UTC+1 of POSIX is an hour behind UTC.
sign() {
  : > "$work/index"
  echo "01$(openssl rand -hex 16)" > "$work/serial"
  openssl ca -batch -notext -md sha256 -config "$work/openssl.cnf" -name signing -outdir "$work" -keyfile ca.key -in "$work/request" \
    -startdate "$(TZ=UTC+1 date +%y%m%d%H%M%SZ)" "$@" 2> "$work/errors" || fail "$(cat "$work/errors")"
}

expiry_of() { openssl x509 -in "$1" -noout -enddate | cut -d= -f2; }

ca_lasts_a_year() { openssl x509 -in ca.crt -noout -checkend $((365 * 86400)) > /dev/null; }

keep_out_of_git() { grep -qsxF "$1" .gitignore || printf '\n%s\n' "$1" >> .gitignore; }

command -v openssl > /dev/null || fail 'Making certificates needs openssl: install it.'
for node in "$@"; do
  case $node in
    *[!A-Za-z0-9_.:=*,\ -]* | .* | *=*=*) ;;
    ?*=?*) continue ;;
  esac
  fail "A node must be NAME=HOST, such as n1=10.0.0.1, and not \"$node\"."
done

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

# Strict clients, such as Python 3.13 and macOS, need these extensions. OpenSSL's defaults differ between systems.
cat > "$work/openssl.cnf" << END
[req]
distinguished_name = subject
[subject]
[signing]
database = "$work/index"
serial = "$work/serial"
policy = names
[names]
commonName = supplied
[ca]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[node]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
END

if [ ! -e ca.crt ]; then
  # The manual saves tokens and a backup beside the CA.
  for secret in /ca.key '/*.token' '/*.backup'; do keep_out_of_git "$secret"; done
  # An existing key stays, so the new ca.crt verifies what that key has signed.
  [ -e ca.key ] || { new_key "$work/ca.key" && mv "$work/ca.key" .; }
  openssl req -new -sha256 -key ca.key -subj '/CN=Trivet CA' -config "$work/openssl.cnf" -out "$work/request"
  sign -selfsign -days 3650 -extensions ca -out "$work/ca.crt"
  chmod a+r "$work/ca.crt"
  mv "$work/ca.crt" .
  echo 'ca.crt is a new CA: clients need this file.'
elif [ ! -e ca.key ]; then
  fail 'ca.crt is here without ca.key, which signs the certificates: put ca.key back, or see "Your own computer is lost" in docs/recovery.md.'
elif openssl x509 -in ca.crt -noout -text | grep -q 'Field Type'; then
  fail 'ca.crt spells out its curve, so clients refuse it: move ca.crt and ca.key away to get a new CA.'
elif ! openssl x509 -in ca.crt -noout -text | grep -q 'Key Usage'; then
  # Same key, name and expiry, so both files verify the same certificates.
  openssl x509 -in ca.crt -sha256 -signkey ca.key -preserve_dates -clrext -extfile "$work/openssl.cnf" -extensions ca -out ca-strict.crt
  chmod a+r ca-strict.crt
  echo 'ca.crt has no key usage, so strict clients such as Python 3.13 refuse it: give them ca-strict.crt.'
fi

ca_lasts_a_year ||
  echo "ca.crt expires on $(expiry_of ca.crt), and clients then refuse its certificates: see \"Change to a new CA\" in docs/recovery.md."

for node in "$@"; do
  id=${node%%=*} host=${node#*=}
  case $host in
    *:*) name=IP:$host ;;
    *[!0-9.]*) name=DNS:$host ;;
    *) name=IP:$host ;;
  esac
  new_key "$work/tls.key"
  openssl req -new -sha256 -key "$work/tls.key" -subj "/CN=$id" -config "$work/openssl.cnf" -out "$work/request"
  { cat "$work/openssl.cnf"; echo "subjectAltName = $name"; } > "$work/node.cnf"
  sign -cert ca.crt -days 365 -extfile "$work/node.cnf" -extensions node -out "$work/tls.crt"
  # The node's metric knows only the dates in this file.
  ca_lasts_a_year || openssl x509 -in ca.crt >> "$work/tls.crt"
  [ "$output" != tls ] || keep_out_of_git '/tls/*/tls.key'
  mkdir -p "$output/$id"
  mv "$work/tls.key" "$work/tls.crt" "$output/$id"
  echo "$output/$id/tls.crt is for $host, until $(expiry_of "$output/$id/tls.crt")"
done
