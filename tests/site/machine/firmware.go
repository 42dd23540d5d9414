package machine

import (
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

//go:embed firmware
var sources embed.FS

// BuildFirmware compiles the guests' ROM into a file. It needs gcc for x86.
func BuildFirmware(rom string) error {
	dir, err := os.MkdirTemp("", "firmware")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, sources); err != nil {
		return err
	}
	gcc := exec.Command("gcc", "-m32", "-O1", "-Wall", "-Werror", "-ffreestanding", "-fno-pic",
		"-fno-stack-protector", "-fcf-protection=none", "-mgeneral-regs-only", "-nostdlib", "-static",
		"-Wl,-T,firmware.ld,--oformat=binary,--build-id=none", "-o", rom, "firmware.c")
	gcc.Dir = filepath.Join(dir, "firmware")
	if out, err := gcc.CombinedOutput(); err != nil {
		return fmt.Errorf("compile the guests' firmware: %w\n%s", err, out)
	}
	return nil
}
