// This file leaves the traces of a power failure at the end of etcd's log.

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// tearLog simulates a write of several sectors of which only the first or the last has reached
// the disk, or a block that still has its earlier contents. The member must be stopped.
func (s *site) tearLog(m *member) error {
	const sector, recordSize = 512, 2048
	files, err := filepath.Glob(filepath.Join(s.walDir(m), "*.wal"))
	if len(files) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no log", m.name))
	}
	file, err := os.OpenFile(files[len(files)-1], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	end := endOfRecords(file)
	write := binary.LittleEndian.AppendUint64(nil, recordSize)
	for range recordSize {
		write = append(write, byte(1+s.random.IntN(255)))
	}
	switch s.random.IntN(3) {
	case 0:
		s.tell("the log of %s ends with the first sector of a record", m.name)
		clear(write[sector-end%sector:])
	case 1:
		s.tell("the log of %s ends with zeros and the last sector of a record", m.name)
		clear(write[:int64(len(write))-(end+int64(len(write))-1)%sector-1])
	default:
		s.tell("the log of %s ends with garbage", m.name)
		write = write[8 : 8+1+s.random.IntN(sector)]
	}
	return second(file.WriteAt(write, end))
}

// endOfRecords returns the offset after the last record. Each record starts with 8 bytes: 7 for
// its length, and one whose lowest 3 bits are the length of its padding.
func endOfRecords(file *os.File) (offset int64) {
	for header := make([]byte, 8); ; {
		_, err := file.ReadAt(header, offset)
		length := int64(binary.LittleEndian.Uint64(header) << 8 >> 8)
		if err != nil || length == 0 {
			return offset
		}
		offset += 8 + length + int64(header[7]&7)
	}
}
