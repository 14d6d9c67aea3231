// Planted shows that the checks can fail. It plants bugs in the product one at a time, and runs the checks that must catch
// each bug.
//
//	go run ./lab/planted                  # all of them
//	go run ./lab/planted -only sample     # those that .ci/run extended plants
//	go run ./lab/planted -list            # what there is
//	go run ./lab/planted -run inbox -v    # those whose name has "inbox" in it, with what the scenarios print
//	go run ./lab/planted -control         # each scenario without its bug, too, where it must find nothing
//	go run ./lab/planted -kills           # after how many kills millrace lab catches those that show from outside, three seeds each
//
// The source files stay unchanged and need no build tag, because the compiler gets changed copies (go help build, -overlay).
// A bug is a list of text replacements. If a text does not occur exactly once in its file, update the bug.
//
// It exits with 3 when a bug was not caught, and with 1 when a step could not be run.
package main
