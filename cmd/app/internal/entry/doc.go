// Package entry is the start of the two main packages. The commands need Unix; on other systems, the program says so.
package entry
