package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/doc"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// listed holds the fields that this command needs from the output of "go list".
type listed struct {
	ImportPath string
	Name       string
	Export     string // the file with the compiler's export data
	Dir        string
	GoFiles    []string
	DepOnly    bool
	Module     *struct{ Path string }
}

// describeModule returns the exported API of every library package by the name of its file in the record.
func describeModule(ctx context.Context) (map[string][]string, error) {
	packages, err := list(ctx)
	if err != nil {
		return nil, err
	}
	exports := map[string]string{}
	for _, p := range packages {
		exports[p.ImportPath] = p.Export
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})
	api := map[string][]string{}
	for _, p := range packages {
		if p.DepOnly || !isLibrary(p) {
			continue
		}
		pkg, err := compiled.Import(p.ImportPath)
		if err != nil {
			return nil, fmt.Errorf("read the types of %s: %w", p.ImportPath, err)
		}
		marks, err := ownNames(p)
		if err != nil {
			return nil, err
		}
		if lines := append(describe(pkg), marks...); len(lines) > 0 {
			name := strings.TrimPrefix(p.ImportPath, p.Module.Path+"/")
			if p.ImportPath == p.Module.Path {
				name = p.Name
			}
			api[strings.ReplaceAll(name, "/", "_")+".txt"] = lines
		}
	}
	return api, nil
}

// own stands in the doc comment of a name that is exported only because sibling packages need it.
const own = "for Millrace's own packages"

// ownNames returns a sorted line for each type, function and method whose first sentence says own.
func ownNames(p listed) ([]string, error) {
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	docs, err := doc.NewFromFiles(positions, files, p.ImportPath)
	if err != nil {
		return nil, err
	}
	var lines []string
	mark := func(name, comment string) {
		if strings.Contains(docs.Synopsis(comment), own) {
			lines = append(lines, "// "+own+": "+name)
		}
	}
	functions := docs.Funcs
	for _, t := range docs.Types {
		mark(t.Name, t.Doc)
		functions = append(functions, t.Funcs...)
		for _, method := range t.Methods {
			mark(t.Name+"."+method.Name, method.Doc)
		}
	}
	for _, function := range functions {
		mark(function.Name, function.Doc)
	}
	slices.Sort(lines)
	return lines, nil
}

// isLibrary says whether other people's programs are meant to import a package.
func isLibrary(p listed) bool {
	if p.Name == "main" || strings.Contains(p.ImportPath+"/", "/internal/") {
		return false
	}
	top, _, _ := strings.Cut(strings.TrimPrefix(p.ImportPath, p.Module.Path+"/"), "/")
	return !slices.Contains([]string{"cmd", "config", "examples", "integration"}, top)
}

// list compiles the module and returns its packages and all they depend on.
func list(ctx context.Context) ([]listed, error) {
	var stderr bytes.Buffer
	command := exec.CommandContext(ctx, "go", "list", "-export", "-deps", "-json=ImportPath,Name,Export,Dir,GoFiles,DepOnly,Module", "./...")
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, stderr.Bytes())
	}
	var packages []listed
	for decoder := json.NewDecoder(bytes.NewReader(output)); ; {
		var p listed
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return packages, nil
		} else if err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		packages = append(packages, p)
	}
}

// describe returns one sorted line for each exported identifier, field and method of a package. Unexported fields and
// the order of fields are no part of the record.
func describe(pkg *types.Package) []string {
	qualify := types.RelativeTo(pkg)
	var lines []string
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		switch object := object.(type) {
		case *types.Const:
			lines = append(lines, types.ObjectString(object, qualify)+" = "+object.Val().ExactString())
		case *types.TypeName:
			lines = append(lines, describeType(object, qualify)...)
		default:
			lines = append(lines, types.ObjectString(object, qualify))
		}
	}
	slices.Sort(lines)
	return lines
}

func describeType(name *types.TypeName, qualify types.Qualifier) []string {
	_, declaresFields := types.Unalias(name.Type()).(*types.Struct) // an alias of a struct without a name
	if name.IsAlias() && !declaresFields && !isInternal(name.Type()) || types.IsInterface(name.Type()) {
		return []string{types.ObjectString(name, qualify)}
	}
	structure, isStruct := name.Type().Underlying().(*types.Struct)
	if !isStruct {
		return append([]string{types.ObjectString(name, qualify)}, methods(name, qualify)...)
	}
	lines := []string{"type " + types.TypeString(name.Type(), qualify) + " struct"}
	return slices.Concat(lines, fields(name, structure, qualify), methods(name, qualify))
}

// fields describes the exported fields of a struct, with those of the structs that it embeds: a user sets them all in the same way.
func fields(name *types.TypeName, structure *types.Struct, qualify types.Qualifier) (lines []string) {
	for field := range structure.Fields() {
		if found, _, _ := types.LookupFieldOrMethod(name.Type(), true, name.Pkg(), field.Name()); found != field || !field.Exported() {
			continue // an outer field hides it, or users cannot name it
		}
		described := strings.TrimPrefix(types.ObjectString(field, qualify), "field ")
		lines = append(lines, fmt.Sprintf("field (%s) %s", name.Name(), described))
		if embedded, isStruct := field.Type().Underlying().(*types.Struct); isStruct && field.Embedded() {
			lines = append(lines, fields(name, embedded, qualify)...)
		}
	}
	return lines
}

// isInternal reports whether an alias names a type of an internal package. Users know that type only by the alias, so the record
// has its fields and methods under that name.
func isInternal(alias types.Type) bool {
	named, ok := types.Unalias(alias).(*types.Named)
	return ok && named.Obj().Pkg() != nil && strings.Contains(named.Obj().Pkg().Path(), "/internal/")
}

// methods describes the exported methods of a type and of a pointer to it, promoted ones included.
func methods(name *types.TypeName, qualify types.Qualifier) []string {
	ofValue := types.NewMethodSet(name.Type())
	var lines []string
	for method := range types.NewMethodSet(types.NewPointer(name.Type())).Methods() {
		if !method.Obj().Exported() {
			continue
		}
		receiver := "*" + name.Name()
		if ofValue.Lookup(method.Obj().Pkg(), method.Obj().Name()) != nil {
			receiver = name.Name()
		}
		signature := strings.TrimPrefix(types.TypeString(method.Type(), qualify), "func")
		lines = append(lines, fmt.Sprintf("method (%s) %s%s", receiver, method.Obj().Name(), signature))
	}
	return lines
}
