// Package prepare runs `kvctl etcd --prepare` next to a running etcd, and damages the result.
// Prepared files are only a cache, so a takeover must have the same outcome whatever they contain.
package prepare

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"kvctl/interop/internal/process"
)

// Enabled is the flag -prepare.
var Enabled = flag.Bool("prepare", true,
	"run `kvctl etcd --prepare` on some members before a takeover, and damage some of the results")

// Random returns the source for the choices about preparations. It is separate from a suite's own
// source, so that -prepare does not change the other choices of a seed.
func Random(seed, stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, ^stream)) }

// Dir returns the directory of the prepared files in a data directory.
func Dir(data string) string { return filepath.Join(data, "member/values") }

// Run prepares the member that has these flags of etcd.
func Run(flags []string) error {
	return process.Run(os.Getenv("KVCTL_BIN"), append([]string{"etcd", "--prepare"}, flags...)...)
}

// Value returns 1 KB to 200 KB of random data. A preparation omits values of up to 256 bytes.
func Value(random *rand.Rand) string {
	value := make([]byte, 1000+random.IntN([]int{4000, 199_000}[random.IntN(2)]))
	for i := range value {
		value[i] = byte(random.Uint32())
	}
	return string(value)
}

// Damage damages the preparation in about a third of the data directories, and describes how.
func Damage(random *rand.Rand, dataDirs []string) (done []string, err error) {
	for i, data := range dataDirs {
		// Each member has its own source, because the number of its files depends on timing.
		own := Random(random.Uint64(), 0)
		if own.IntN(3) != 0 {
			continue
		}
		var text string
		if others := slices.Delete(slices.Clone(dataDirs), i, i+1); len(others) > 0 && own.IntN(4) == 0 {
			text, err = replace(Dir(data), Dir(others[own.IntN(len(others))]))
		} else {
			text, err = damageFile(own, Dir(data))
		}
		if err != nil {
			return done, err
		}
		if text != "" {
			done = append(done, text)
		}
	}
	return done, nil
}

func replace(dir, source string) (string, error) {
	if _, err := os.Stat(source); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	err := errors.Join(os.RemoveAll(dir), process.Run("cp", "-a", source, dir))
	return fmt.Sprintf("copy %s to %s", source, dir), err
}

func damageFile(random *rand.Rand, dir string) (string, error) {
	files, err := filepath.Glob(filepath.Join(dir, []string{"*.data", "*.data", "catalog"}[random.IntN(3)]))
	if len(files) == 0 {
		return "", err
	}
	kind, path := random.IntN(3), files[random.IntN(len(files))]
	data, err := os.ReadFile(path)
	if err != nil || kind == 0 || len(data) == 0 {
		return "delete " + path, errors.Join(err, os.Remove(path))
	}
	offset := random.IntN(len(data))
	if kind == 1 {
		return fmt.Sprintf("truncate %s to %d bytes", path, offset), os.Truncate(path, int64(offset))
	}
	data[offset] ^= 1 << random.IntN(8)
	return fmt.Sprintf("flip a bit at byte %d of %s", offset, path), os.WriteFile(path, data, 0o600)
}
