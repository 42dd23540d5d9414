"""strangers-migrate.py SOCKET EXPORT: a machine migrates from one QEMU to another, both at one NBD server. Then it is started twice."""
import os, sys, threading
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from machine import Machine

disk = sys.argv[1:3]
source = Machine('source', *disk)
source.disk('write -P 1 0 4k')
target = Machine('target', *disk, '-incoming', 'unix:way')
source.migrate('way')
later = threading.Timer(3, source.quit)
later.start()
took = target.disk('write -P 2 0 4k')
assert 2 < took < 9, f'the target writes after {took} s, the source ended after 3 s'
later.join()
twice = Machine('twice', *disk)
assert twice.disk('read -P 2 0 4k') < 5
assert 9 < twice.disk('write -P 3 0 4k') < 20
assert target.disk('read -P 2 0 4k') < 5
assert target.disk('write -P 4 0 4k') < 5
twice.quit()
target.quit()
