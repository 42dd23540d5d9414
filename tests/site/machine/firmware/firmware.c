// The whole software of a guest: a ROM for QEMU's machine "pc". It takes requests from the serial
// line, gives them to its virtio disks, and reports the results. It sleeps otherwise, so an idle
// guest costs no processor time. ../line.go describes the lines.

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;

// The processor starts in real mode at the last 16 bytes of the ROM.
__asm__(".section .reset, \"ax\"\n .code16\n"
        "  .byte 0xe9\n .word 0x10000 - 0xfff3\n" // jmp to the ROM's first byte
        ".section .start, \"ax\"\n"
        "rom: lgdtl %cs:gdt_pointer - rom\n"
        "  mov $1, %eax\n mov %eax, %cr0\n ljmpl $8, $flat\n"
        ".code32\n"
        "flat: mov $16, %ax\n mov %ax, %ds\n mov %ax, %es\n mov %ax, %ss\n"
        "  mov $0x80000, %esp\n call run\n"
        "wake: iret\n"
        "gdt: .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff\n"
        "gdt_pointer: .word 23\n .long gdt\n"
        ".text\n");
extern const char wake[];

static void out8(u16 port, u8 v) { __asm__ volatile("outb %0, %1" ::"a"(v), "Nd"(port)); }
static void out16(u16 port, u16 v) { __asm__ volatile("outw %0, %1" ::"a"(v), "Nd"(port)); }
static void out32(u16 port, u32 v) { __asm__ volatile("outl %0, %1" ::"a"(v), "Nd"(port)); }
static u8 in8(u16 port) { u8 v; __asm__ volatile("inb %1, %0" : "=a"(v) : "Nd"(port)); return v; }
static u16 in16(u16 port) { u16 v; __asm__ volatile("inw %1, %0" : "=a"(v) : "Nd"(port)); return v; }
static u32 in32(u16 port) { u32 v; __asm__ volatile("inl %1, %0" : "=a"(v) : "Nd"(port)); return v; }
static void fence(void) { __asm__ volatile("lock; addl $0, (%%esp)" ::: "memory"); }

// The chipset.

enum { SERIAL = 0x3f8, POWER = 0x600, POWER_BUTTON = 0x100, ISA_BRIDGE = 8, ACPI = 11 };

static void pci_select(u32 function, u32 at) { out32(0xcf8, 1u << 31 | function << 8 | at); }
static u32 pci_get(u32 function, u32 at) { pci_select(function, at); return in32(0xcfc); }
static void pci_set(u32 function, u32 at, u32 v) { pci_select(function, at); out32(0xcfc, v); }

// An interrupt only ends the hlt in run, which then looks at every device.
static void start_chipset(void) {
  static u32 gates[48][2];
  for (u32 i = 32; i < 48; i++) {
    gates[i][0] = 8 << 16 | ((u32)wake & 0xffff);
    gates[i][1] = ((u32)wake & 0xffff0000) | 0x8e00;
  }
  struct __attribute__((packed)) { u16 limit; void *base; } table = {sizeof gates - 1, gates};
  __asm__ volatile("lidt %0" ::"m"(table) : "memory");
  *(volatile u32 *)0xfee000f0 = 0x1ff, *(volatile u32 *)0xfee00350 = 0x700; // through the APIC
  // Both interrupt controllers end interrupts by themselves. IRQ 4 is the serial line, 9 the
  // power button, and 10 the disks.
  out8(0x20, 0x11), out8(0x21, 32), out8(0x21, 4), out8(0x21, 3), out8(0x21, 0xeb);
  out8(0xa0, 0x11), out8(0xa1, 40), out8(0xa1, 2), out8(0xa1, 3), out8(0xa1, 0xf9);
  pci_set(ISA_BRIDGE, 0x60, 0x0a0a0a0a);
  pci_set(ACPI, 0x40, POWER | 1), pci_set(ACPI, 0x80, 1);
  out16(POWER + 2, POWER_BUTTON), out16(POWER + 4, 1);
  out8(SERIAL + 3, 0x83), out8(SERIAL, 1), out8(SERIAL + 1, 0), out8(SERIAL + 3, 3);
  out8(SERIAL + 2, 0xc7), out8(SERIAL + 4, 0x0b), out8(SERIAL + 1, 1);
}

// Blocks. ../../model/blocks.go has the same pattern.

enum { WORDS = 1024, BLOCKS_MAX = 256, MAGIC = 0x45544953 };
#define GARBAGE 0xffffffffu
#define buffer ((u32(*)[WORDS])0x100000)

static u32 next(u32 x) { return x * 1664525 + 1013904223; }

static void fill(u32 *w, u32 block, u32 stamp) {
  w[0] = MAGIC, w[1] = stamp, w[2] = block;
  for (u32 i = 3, x = stamp ^ block << 20; i < WORDS; i++) w[i] = x = next(x);
}

static u32 stamp_of(const u32 *w, u32 block) {
  u32 wrong = 0;
  if (w[0] == 0) {
    for (u32 i = 1; i < WORDS; i++) wrong |= w[i];
    return wrong ? GARBAGE : 0;
  }
  for (u32 i = 3, x = w[1] ^ block << 20; i < WORDS; i++) wrong |= w[i] ^ (x = next(x));
  return wrong || w[0] != MAGIC || w[2] != block ? GARBAGE : w[1];
}

// The disks, by the Virtio 1.1 specification, sections 2.6, 4.1.4 and 5.2. The offsets of the
// register groups are QEMU's.

enum { READ = 0, WRITE = 1, FLUSH = 4, ZERO = 13, PING = 256, OFF = 257, RING = 128, DEPTH = 32 };
enum { COMMON = 0, INTERRUPT = 0x1000, CAPACITY = 0x2000, NOTIFY = 0x3000 };
enum { DISKS = 3 };
#define REGISTERS(disk) (0xe0000000u + (disk) * 0x4000)
#define reg(disk, type, at) (*(volatile type *)(REGISTERS(disk) + (at)))

// Only one disk has requests at a time, so all share the descriptors.
static struct { u32 address, high, length; u16 flags, next; } descriptors[RING] __attribute__((aligned(4096)));
static struct __attribute__((aligned(4096))) { u16 flags, index, ring[RING + 1]; } available[DISKS];
static volatile struct __attribute__((aligned(4096))) { u16 flags, index; u32 ring[2 * RING + 1]; } used[DISKS];
static struct request { u32 machine, number, op, first, count, stamp, scattered, disk; } request;
static volatile u8 statuses[DEPTH];
static u32 status, queued, wave;

static void start_disk(u32 d, u32 function) {
  pci_set(function, 0x20, REGISTERS(d)), pci_set(function, 0x24, 0), pci_set(function, 4, 6);
  reg(d, u8, COMMON + 20) = 3;
  reg(d, u32, COMMON + 8) = 0, reg(d, u32, COMMON + 12) = 1 << 9 | 1 << 14; // flushes and zeros
  reg(d, u32, COMMON + 8) = 1, reg(d, u32, COMMON + 12) = 1;                // version 1
  reg(d, u8, COMMON + 20) = 11;
  reg(d, u16, COMMON + 22) = 0, reg(d, u16, COMMON + 24) = RING;
  reg(d, u32, COMMON + 32) = (u32)descriptors;
  reg(d, u32, COMMON + 40) = (u32)&available[d];
  reg(d, u32, COMMON + 48) = (u32)&used[d];
  reg(d, u16, COMMON + 28) = 1;
  reg(d, u8, COMMON + 20) = 15;
}

static void describe(u32 i, const volatile void *at, u32 length, u16 flags) {
  descriptors[i].address = (u32)at, descriptors[i].length = length;
  descriptors[i].flags = flags, descriptors[i].next = i + 1;
}

// enqueue gives the disk count blocks of the request, beginning with its block from.
static void enqueue(u32 from, u32 count) {
  enum { MORE = 1, FILLED = 2 };
  static u32 headers[DEPTH][4], ranges[DEPTH][4];
  u32 *header = headers[queued], *range = ranges[queued];
  u32 n = 3 * queued, op = request.op, sector = (request.first + from) * 8;
  header[0] = op, header[2] = op == READ || op == WRITE ? sector : 0;
  range[0] = sector, range[2] = count * 8, range[3] = request.number & 1; // unmap
  for (u32 i = from; i < from + count; i++) {
    if (op == WRITE) fill(buffer[i], request.first + i, request.stamp);
    if (op == READ) buffer[i][0] = GARBAGE; // a read that brings nothing must not pass
  }
  available[request.disk].ring[available[request.disk].index % RING] = n;
  describe(n++, header, sizeof headers[0], MORE);
  if (op == READ) describe(n++, buffer[from], count * 4096, MORE | FILLED);
  if (op == WRITE) describe(n++, buffer[from], count * 4096, MORE);
  if (op == ZERO) describe(n++, range, sizeof ranges[0], MORE);
  describe(n, &statuses[queued], 1, FILLED);
  statuses[queued++] = 0xff;
  fence();
  available[request.disk].index++;
}

// submit begins the next wave of the request, if it has one. A scattered request has the even
// blocks in its first wave and the odd ones in its second, because QEMU would merge neighbours.
static void submit(void) {
  if (request.scattered && wave < 2)
    for (u32 i = wave; i < request.count; i += 2) enqueue(i, 1);
  else if (wave == 0)
    enqueue(0, request.count);
  wave++;
  fence();
  if (queued) reg(request.disk, u16, NOTIFY) = 0;
}

// interrupted says whether the request's disk has answered. The disks share a line, which gives a
// new edge only after it was low for all of them.
static int interrupted(void) {
  int answered = 0;
  for (u32 d = 0, quiet = 0; quiet < DISKS; d = (d + 1) % DISKS) {
    u8 causes = reg(d, u8, INTERRUPT);
    quiet = causes ? 0 : quiet + 1;
    if (d == request.disk) answered |= causes & 1;
  }
  return answered;
}

// The serial line.

static u32 machine, button, sent_sum;

static void put(char c) {
  while (!(in8(SERIAL + 5) & 0x20)) {}
  out8(SERIAL, c);
}

static void put_number(u32 v) {
  sent_sum = next(sent_sum) ^ v;
  for (int shift = 28; shift >= 0; shift -= 4)
    if (v >> shift || shift == 0) put("0123456789abcdef"[v >> shift & 15]);
  put(' ');
}

// report answers the last request, or with the number 0 reports the start or the power button.
static void report(u32 number) {
  sent_sum = 0;
  put_number(machine), put_number(number), put_number(status);
  put_number(reg(0, u32, CAPACITY) / 8), put_number(button);
  if (number != 0 && request.op == READ && status == 0) {
    u32 stamp = stamp_of(buffer[0], request.first), run = 1;
    for (u32 i = 1; i < request.count; i++, run++) {
      u32 following = stamp_of(buffer[i], request.first + i);
      if (following != stamp) put_number(stamp), put_number(run), stamp = following, run = 0;
    }
    put_number(stamp), put_number(run);
  }
  put_number(sent_sum & 0xffff), put('\n');
}

static void obey(const struct request *r) {
  if (r->machine != machine || queued || r->number < request.number) return;
  if (r->disk >= DISKS || r->count > (r->scattered ? 2 * DEPTH : BLOCKS_MAX)) return;
  if (r->number == request.number) return report(r->number);
  request = *r, status = wave = 0;
  if (r->op == OFF) out16(POWER + 4, 1 << 13);
  else if (r->op == PING) report(r->number);
  else submit();
}

static void receive(u8 c) {
  static union { struct request request; u32 numbers[9]; } line;
  static u32 count, number;
  if (c == ' ') {
    if (count < 9) line.numbers[count] = number;
    count++, number = 0;
  } else if (c != '\n') {
    number = number << 4 | (c >= 'a' ? c - 'a' + 10 : c - '0');
  } else {
    u32 sum = 0;
    for (u32 i = 0; i < 8; i++) sum = next(sum) ^ line.numbers[i];
    if (count == 9 && (sum & 0xffff) == line.numbers[8]) obey(&line.request);
    count = number = 0;
  }
}

void run(void) {
  start_chipset();
  for (u32 d = 0, function = 0; d < DISKS; function += 8)
    if (pci_get(function, 0) == 0x10011af4) start_disk(d++, function);
  // Memory that is not zeros lets a slow migration last some seconds.
  for (u32 i = 0; i < 3 * BLOCKS_MAX; i++) buffer[i][0] = GARBAGE;
  __asm__ volatile("rdtsc" : "=a"(machine)::"edx");
  report(0);
  for (;;) {
    while (in8(SERIAL + 5) & 1) receive(in8(SERIAL));
    // Like Linux, it looks at the ring only after an interrupt of the disk.
    if (interrupted() && queued && used[request.disk].index == available[request.disk].index) {
      fence();
      while (queued) status |= statuses[--queued];
      submit();
      if (!queued) report(request.number);
    }
    if (in16(POWER) & POWER_BUTTON) out16(POWER, POWER_BUTTON), button = 1, report(0);
    __asm__ volatile("sti; hlt; cli" ::: "memory");
  }
}
