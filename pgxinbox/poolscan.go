package pgxinbox

import (
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// scanPlan converts the values of a column to one type of destination.
type scanPlan struct {
	pgtype.ScanPlan

	dest reflect.Type
}

// scanCurrent is [pgx.ScanRow], but keeps each column's plan for the next row. Planning takes longer than scanning.
func (r *poolRows) scanCurrent(dest []any) error {
	if len(dest) != len(r.fields) || len(dest) != len(r.current) {
		return pgx.ScanRow(r.types, r.fields, r.current, dest...) // returns pgx's error
	}

	if r.plans == nil {
		r.plans = make([]scanPlan, len(dest))
	}

	for i, target := range dest {
		if target == nil { // skips the column
			continue
		}

		field, plan := &r.fields[i], &r.plans[i]
		if kind := reflect.TypeOf(target); plan.dest != kind {
			*plan = scanPlan{r.types.PlanScan(field.DataTypeOID, field.Format, target), kind}
		}

		if err := plan.Scan(r.current[i], target); err != nil {
			return pgx.ScanArgError{ColumnIndex: i, FieldName: field.Name, Err: err}
		}
	}

	return nil
}
