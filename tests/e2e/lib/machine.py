"""A virtual machine without a system to boot, for stories about QEMU's disks."""
import atexit, json, socket, subprocess, time


class Machine:
    """A QEMU without a system to boot. Its monitor reads and writes the disk as a guest would."""

    def __init__(self, name, nbd, export, *more):
        """nbd is the path of a socket, or an address."""
        server = f'server.type=unix,server.path={nbd}' if '/' in nbd else f'server.type=inet,server.host={nbd},server.port=10809'
        self.process = subprocess.Popen([
            'qemu-system-x86_64', '-machine', 'q35,accel=tcg', '-m', '64', '-nodefaults', '-display', 'none',
            '-qmp', f'unix:{name}.qmp,server=on,wait=off',
            '-blockdev', f'driver=nbd,node-name=disk,{server},export={export},reconnect-delay=30',
            '-device', 'virtio-blk-pci,drive=disk,share-rw=on', *more])
        atexit.register(self.process.kill)
        self.socket = socket.socket(socket.AF_UNIX)
        end = time.monotonic() + 60
        while self.socket.connect_ex(f'{name}.qmp'):
            assert time.monotonic() < end, f'{name} does not start'
            time.sleep(0.1)
        self.lines = self.socket.makefile('rw')
        self.lines.readline()
        self.do('qmp_capabilities')

    def do(self, command, **arguments):
        self.lines.write(json.dumps({'execute': command, 'arguments': arguments}) + '\n')
        self.lines.flush()
        while True:
            answer = json.loads(self.lines.readline())
            assert 'error' not in answer, answer
            if 'return' in answer:
                return answer['return']

    def disk(self, command):
        """How long it took. QEMU tells on its standard output whether it worked."""
        began = time.monotonic()
        print(self.do('human-monitor-command', **{'command-line': f'qemu-io disk "{command}"'}), flush=True)
        return time.monotonic() - began

    def migrate(self, to):
        self.do('migrate', uri=f'unix:{to}')
        while (status := self.do('query-migrate')['status']) != 'completed':
            assert status != 'failed'
            time.sleep(0.1)

    def quit(self):
        self.do('quit')
        self.process.wait()
