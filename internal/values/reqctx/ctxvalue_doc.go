// Package ctxvalue lists, classifies and clones the values of a context. It learns nothing from past calls. Package
// reqctx decides what a load may do with those values.
package reqctx
