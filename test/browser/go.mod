module github.com/go-nearcache/nearcache/test/browser

go 1.26.0

require (
	github.com/chromedp/cdproto v0.159.0
	github.com/chromedp/chromedp v0.23.0
)

require go.uber.org/goleak v1.3.0 // indirect

require (
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
	github.com/go-nearcache/nearcache v0.0.0-20270110115653-700dab659b08
)

replace github.com/go-nearcache/nearcache => ../..
