package main

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// describe prints the number and size of the objects in the folder, and the first lines of one of them.
func describe(w io.Writer, dir string, nights int) error {
	var (
		first   string
		objects int
		bytes   int64
	)

	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}

		if objects == 0 {
			first = path
		}

		objects++
		bytes += info.Size()

		return nil
	})
	if err != nil {
		return err
	}

	name, err := filepath.Rel(dir, first)
	if err != nil {
		return err
	}

	fmt.Fprintf(w, "%d nights: %d objects, %d kB; the first object is\n  %s\n", nights, objects, bytes/1000, name)

	return head(w, first, 2)
}

func head(w io.Writer, path string, lines int) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	plain, err := gzip.NewReader(f)
	if err != nil {
		return err
	}

	for scanner := bufio.NewScanner(plain); lines > 0 && scanner.Scan(); lines-- {
		fmt.Fprintf(w, "  %s\n", scanner.Text())
	}

	return nil
}
