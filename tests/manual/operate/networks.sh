# shellcheck shell=bash
export SHEEP_ADDRESS=10.0.0.1
for n in 1 2 3; do
  ip addr add "10.1.0.$n/32" dev lo
  machine $n --peer-listen "10.1.0.$n"
done
wait_until 120 sheep cluster format --pgs 64
joined 2
joined 3
wait_until 120 eval 'sheep node list | grep "10.1.0.3.* up\| up.*10.1.0.3"'
