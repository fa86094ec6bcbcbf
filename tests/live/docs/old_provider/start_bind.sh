# Serve example.org with Debian's BIND. Only for a machine of guide_machines.py, because it overwrites /etc/bind.
: "${SHARED:?this is not a machine of the guides}"
cp "$(dirname "$0")/example.org.zone" /var/lib/bind/db.example.org
echo 'zone "example.org" { type primary; file "/var/lib/bind/db.example.org"; };' >/etc/bind/named.conf.local
cat >/etc/bind/named.conf.options <<EOF
options { directory "/var/cache/bind"; recursion no; notify no; dnssec-validation no; allow-transfer { $1; }; };
EOF
named -n 1 -u bind
until dig +short example.org SOA @127.0.0.1 | grep -q hostmaster; do sleep 0.1; done
