package docs_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// codeOrLink also matches inline code, with an empty address, so that brackets in that code are not read as a link.
	codeOrLink  = regexp.MustCompile("`[^`\n]*`|(?:\\[`([^`\n]+)`)?\\]\\(([^)\\s]+)\\)")
	shortLink   = regexp.MustCompile("\\[`([^`]+)`\\][^(]")
	linkAddress = regexp.MustCompile("(?m)^\\[`([^`]+)`\\]: (\\S+)$")
	goName      = regexp.MustCompile(`^([a-z]\w*\.)?[A-Z]\w*(\.\w+)?`)
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
	pageInCode  = regexp.MustCompile(`docs/[\w/-]+\.md(?:#[\w-]+)?`)
	ownSite     = regexp.MustCompile(`https?://\S*millrace-go/millrace[/#@)>]\S*|https?://pkg\.go\.dev/\S*millrace\S*`)
)

func TestEveryLinkAndAnchorResolves(t *testing.T) {
	pages := read(t, ".md")
	all := links(t, pages)
	for name, text := range read(t, ".go", ".yml") {
		if !strings.Contains(text, "docs/") {
			continue
		}
		for _, found := range pageInCode.FindAllString(text, -1) {
			file, anchor, _ := strings.Cut(found, "#")
			all = append(all, link{from: name, file: file, anchor: anchor})
		}
	}
	for _, l := range all {
		if _, err := fs.Stat(repository, l.file); err != nil {
			t.Errorf("%s: broken link: %v", l.from, err)
		} else if l.anchor != "" {
			assert.Contains(t, anchors(pages[l.file]), l.anchor, "%s: link to %s", l.from, l.file)
		}
	}
}

// A page writes Open, pipeline.Open or pipeline.Config.NoPrepare, and p.Publisher for a method of the pipeline.
func TestALinkedGoFileDeclaresTheName(t *testing.T) {
	names := 0
	for _, l := range links(t, read(t, ".md")) {
		found := goName.FindString(l.code)
		if found == "" || path.Ext(l.file) != ".go" {
			continue
		}
		names++
		name := strings.Replace("."+found, ".p.", ".Pipeline.", 1)
		declares := slices.ContainsFunc(declared(t, l.file), func(full string) bool { return strings.HasSuffix("."+full, name) })
		assert.True(t, declares, "%s: %s does not declare %s", l.from, l.file, found)
	}
	require.Positive(t, names)
}

// A relative link works in a clone and in a fork, and shows the version that the page describes.
func TestNoPageLinksToThisProjectOnTheWeb(t *testing.T) {
	for page, text := range read(t, ".md") {
		assert.Empty(t, ownSite.FindAllString(fenced.ReplaceAllString(text, ""), -1), "%s: link to the file instead", page)
	}
}

// A link such as [`pipeline.Open`] has its address at the end of the page. Without that line, the page shows the brackets.
func TestEveryShortLinkIsDefinedAndUsed(t *testing.T) {
	for page, text := range read(t, ".md") {
		text = fenced.ReplaceAllString(text, "")
		used, defined := map[string]bool{}, map[string]bool{}
		for _, found := range linkAddress.FindAllStringSubmatch(text, -1) {
			defined[found[1]] = true
		}
		for _, found := range shortLink.FindAllStringSubmatch(linkAddress.ReplaceAllString(text, ""), -1) {
			used[found[1]] = true
		}
		assert.Equal(t, used, defined, page)
	}
}

type link struct {
	from, file, anchor string
	code               string // the link's text, if all of it is inline code
}

// links returns the pages' links to files of the repository.
func links(t *testing.T, pages map[string]string) (all []link) {
	t.Helper()
	for page, text := range pages {
		text = fenced.ReplaceAllString(text, "")
		for _, found := range append(codeOrLink.FindAllStringSubmatch(text, -1), linkAddress.FindAllStringSubmatch(text, -1)...) {
			code, address := found[1], found[2]
			if address == "" || strings.Contains(address, "://") {
				continue
			}
			file, anchor, _ := strings.Cut(address, "#")
			if file == "" {
				file = path.Base(page)
			}
			all = append(all, link{from: page, file: path.Join(path.Dir(page), file), anchor: anchor, code: code})
		}
	}
	require.NotEmpty(t, all)
	return all
}

// declared returns the top-level names of a Go file as package.Name, and its methods and fields as package.Type.Name.
func declared(t *testing.T, name string) (names []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path.Join("..", name), nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	add := func(owner string, identifiers ...*ast.Ident) {
		for _, identifier := range identifiers {
			names = append(names, file.Name.Name+"."+owner+identifier.Name)
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ValueSpec:
			add("", node.Names...)
		case *ast.TypeSpec:
			add("", node.Name)
			if structure, ok := node.Type.(*ast.StructType); ok {
				for _, field := range structure.Fields.List {
					add(node.Name.Name+".", field.Names...)
				}
			}
		case *ast.FuncDecl:
			owner := ""
			if node.Recv != nil {
				receiver, _, _ := strings.Cut(types.ExprString(node.Recv.List[0].Type), "[")
				owner = strings.TrimPrefix(receiver, "*") + "."
			}
			add(owner, node.Name)
		default:
			return true
		}
		return false
	})
	return names
}

// anchors returns the anchors that GitHub gives to the page's headings.
func anchors(page string) (names []string) {
	for _, found := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(page, ""), -1) {
		names = append(names, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(found[1]), ""), " ", "-"))
	}
	return names
}
