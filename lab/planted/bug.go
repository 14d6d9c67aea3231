package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// bug is a fault that is planted in the product to test the checks.
type bug struct {
	name      string
	what      string // happens with it
	sample    bool   // ".ci/run extended" plants it
	edits     []edit
	scenarios []scenario // each of which catches it, the cheapest first
	outside   labRun     // in which it shows from outside; nil if there is none
}

// edit replaces a text that is in the file exactly once.
type edit struct {
	file     string // from the root of the module
	old, new string
}

// plant writes the changed files and a compiler overlay file into dir. It returns the overlay's path.
func (b bug) plant(root, dir string) (overlay string, err error) {
	contents := map[string]string{}
	var files []string
	for _, e := range b.edits {
		path := filepath.Join(root, filepath.FromSlash(e.file))
		text, read := contents[path]
		if !read {
			raw, err := os.ReadFile(path)
			if err != nil {
				return "", fmt.Errorf("%s: %w", b.name, err)
			}
			text = string(raw)
			files = append(files, path)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return "", fmt.Errorf("%s: %s has the text to be replaced %d times, not once: %q", b.name, e.file, n, e.old)
		}
		contents[path] = strings.Replace(text, e.old, e.new, 1)
	}
	replace := map[string]string{}
	for n, path := range files {
		replace[path] = filepath.Join(dir, fmt.Sprintf("%d-%s", n, filepath.Base(path)))
		if err := os.WriteFile(replace[path], []byte(contents[path]), 0o600); err != nil {
			return "", err
		}
	}
	raw, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay = filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, raw, 0o600)
}
