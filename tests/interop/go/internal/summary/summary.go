// Package summary adds results to a suite's line in the summary of tests/interop/run.
package summary

import (
	"fmt"
	"os"
)

// Printf prints a result and adds it to the summary.
func Printf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	fmt.Println(line)
	// INTEROP_SUMMARY is not set when a program runs without the runner.
	file, err := os.OpenFile(os.Getenv("INTEROP_SUMMARY"), os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		fmt.Fprintln(file, line)
		file.Close()
	}
}
