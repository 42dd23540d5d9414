/* A ROM of 64 KiB at the top of the address space. Variables are in RAM, which begins as zeros. */
SECTIONS {
  .bss 0x10000 (NOLOAD) : { *(.bss*) }
  .rom 0xffff0000 : { *(.start) *(.text*) *(.rodata*) . = 0xfff0; *(.reset) . = 0x10000; }
  /DISCARD/ : { *(*) }
}
