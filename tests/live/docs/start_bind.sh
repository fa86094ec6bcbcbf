#!/bin/sh
# Start BIND with Debian's paths on a machine of the guides.
# With an argument it is the primary of example.com, and the argument holds further options of the zone.
set -eu
install -d -o bind -g bind /run/named /var/cache/bind /var/lib/bind
rndc-confgen -a -u bind
echo 'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; };
include "/etc/bind/named.conf.local";' >/etc/bind/named.conf
: >/etc/bind/named.conf.local
if [ $# -gt 0 ]; then
    cat >/var/lib/bind/example.com.zone <<EOF
@    3600 SOA ns.example.net. hostmaster 1 7200 900 1209600 60
@    3600 NS  ns.example.net.
mail 3600 A   203.0.113.25
EOF
    echo "zone example.com { type primary; file \"/var/lib/bind/example.com.zone\"; $1 };" >/etc/bind/named.conf.local
fi
named -u bind -n 1
timeout 60 sh -c 'until rndc status; do sleep 0.1; done'
