package service

import (
	"math"
	"reflect"
	"testing"
	"time"
)

func TestCellsHaveTheirDemandOnBothSides(t *testing.T) {
	for _, cell := range Cells() {
		s := cell.Limited()
		if !reflect.DeepEqual(s.Requests, cell.Pooled().Requests) {
			t.Errorf("%v: the sides get different requests", cell)
		}
		var work time.Duration
		for _, r := range s.Requests {
			if cell.QueryTimes == Quick {
				work += s.Event.Delay
			} else {
				work += s.Source.Duration(r.Keys)
			}
		}
		demand := work.Seconds() / CellLength.Seconds() / float64(s.Nodes*CellLimit)
		if math.Abs(demand/cell.Demand-1) > 0.1 {
			t.Errorf("%v: the reads need %.2f times the capacity", cell, demand)
		}
	}
}
