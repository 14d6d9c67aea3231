// Package recipes solves tasks that most services meet. Each file stands alone, so copy the one that you need.
// docs/guides/recipes.md and docs/production/capacity.md explain them.
package recipes
