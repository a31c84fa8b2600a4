# Reports the host firewall that filters connections to an interface, if there is one. The first line has its name and,
# for firewalld, the zone. The other lines have the TCP ports that it opens. Changes nothing. Argument: the interface.
if firewall-cmd --state > /dev/null 2>&1; then
  zone=$(firewall-cmd --get-zone-of-interface "$1" 2> /dev/null) || zone=$(firewall-cmd --get-default-zone)
  rules=$(firewall-cmd --zone "$zone" --list-all)
  case $rules in *'target: ACCEPT'*) exit 0 ;; esac
  echo firewalld "$zone"
  {
    echo "$rules"
    echo "$rules" | sed -n 's/^ *services://p' | xargs -rn 1 firewall-cmd --info-service
  } | sed -n 's/^ *ports://p; s/.* port port="\([0-9-]*\)" protocol="tcp".* accept.*/\1\/tcp/p' | grep -o '[0-9-]*/tcp'
elif ufw status verbose 2> /dev/null | grep -Eq '^Default: (deny|reject) '; then
  echo ufw
  ufw status verbose | grep 'ALLOW IN' | grep -Eo '^[0-9,:]+(/tcp)? '
elif iptables -S INPUT 2> /dev/null | grep -Eq '^-(P INPUT|A INPUT -j) (DROP|REJECT)'; then
  echo iptables
  iptables -S | sed -n 's/.*-p tcp .*--dports* \([0-9,:]*\) .*-j ACCEPT/\1/p'
elif nft list chains 2> /dev/null | grep -q 'hook input .*policy drop'; then
  echo nftables
  nft -n list ruleset | sed -n 's/.*tcp dport \([-0-9{}, ]*\).*accept.*/\1/p'
fi
