"""migrations.py EXPORT SOCKET...: a machine migrates ten times, from one NBD server to the next. Each time it reads what it wrote before."""
import os, subprocess, sys
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from machine import Machine

export, servers = sys.argv[1], sys.argv[2:]
hops = 10


def handover(*more):
    subprocess.run(['sheep', 'vdi', 'handover', export, *more], check=True)


now = Machine('0', servers[0], export)
now.disk('write -P 100 0 64k')

handover()
lost = Machine('lost', servers[1], export, '-incoming', 'unix:lost')
lost.disk('read -P 100 0 64k')
lost.quit()
now.disk('write -P 100 0 64k')  # the migration failed, and nothing happened

for i in range(1, hops + 1):
    handover('--for', '1m')
    then = Machine(str(i), servers[i % len(servers)], export, '-incoming', f'unix:way{i}')
    now.disk(f'write -P {100 + i} {i}M 64k')  # not flushed by anybody but QEMU
    now.migrate(f'way{i}')
    for j in range(i + 1):
        then.disk(f'read -P {100 + j} {j}M 64k')
    if i == hops:
        then.disk('write -P 1 0 64k')
        now.do('cont')  # the old host believes that it still has the machine
        print('LATE', flush=True)
        now.disk('write -P 2 0 64k')
        print('END', flush=True)
        then.disk('read -P 1 0 64k')
    now.quit()
    now = then
now.disk('flush')
now.quit()
