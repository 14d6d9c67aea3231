// Package suggest helps a message to offer a remedy: the name that was probably meant, or a command to paste.
package suggest

import "strings"

// Nearest returns the name that was probably meant by word, or "" if no name is close. It ignores case, and allows one mistake for
// every three characters.
func Nearest(word string, names []string) string {
	word = strings.ToLower(strings.TrimSpace(word))
	nearest, least := "", max(1, len([]rune(word))/3)+1
	for _, name := range names {
		if n := Mistakes(word, strings.ToLower(name)); n < least {
			nearest, least = name, n
		}
	}
	return nearest
}

// Mistakes counts the characters that are missing, added, changed or swapped with a neighbour: the optimal string alignment distance.
func Mistakes(word, name string) int {
	a, b := []rune(word), []rune(name)
	older, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := range a {
		row[0] = i + 1
		for j := range b {
			row[j+1] = min(last[j], last[j+1], row[j]) + 1
			if a[i] == b[j] {
				row[j+1] = last[j]
			} else if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], older[j-1]+1)
			}
		}
		older, last, row = last, row, older
	}
	return last[len(b)]
}
