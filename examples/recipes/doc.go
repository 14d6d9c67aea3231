// Package recipes solves three tasks that most services meet. Each file stands alone, so copy the one that you need.
// docs/guides/recipes.md explains them.
package recipes
