// These macros are the bodies of the loops in transform.go, for one vector of columns. The including file defines:
//
//   - T0 to T6: vector registers
//   - POINT_P, POINT_Q, P_SQUARED and so on: vector registers that hold the values of the array factors
//   - SRC0 to SRC5, and DST0 to DST5: the rows, each of which a body accesses at most once
//   - LOAD(to, row), STORE(row, from), PLUS(to, a, b), MINUS(to, a, b) and TIMES(to, a, b)

// PLUS_PRODUCT sets to = x + factor·y, and MINUS_PRODUCT sets to = x - factor·y. Both round the product.
#define PLUS_PRODUCT(to, x, factor, y) \
	TIMES(T6, factor, y) \
	PLUS(to, x, T6)

#define MINUS_PRODUCT(to, x, factor, y) \
	TIMES(T6, factor, y) \
	MINUS(to, x, T6)

#define STORE_SUM(row, a, b) \
	PLUS(T6, a, b) \
	STORE(row, T6)

#define STORE_SUM_AND_DIFFERENCE(sum, difference, a, b) \
	STORE_SUM(sum, a, b) \
	MINUS(T6, a, b)      \
	STORE(difference, T6)

#define LOAD_ROWS_1_TO_4 \
	LOAD(T1, SRC1) \
	LOAD(T2, SRC2) \
	LOAD(T3, SRC3) \
	LOAD(T4, SRC4)

#define INPUT \
	LOAD_ROWS_1_TO_4                             \
	MINUS_PRODUCT(T0, T4, Q_SQUARED, T2)         \
	MINUS_PRODUCT(T5, T3, Q_SQUARED, T1)         \
	TIMES(T0, SCALE_P, T0)                       \
	TIMES(T5, P_SCALE_P, T5)                     \
	STORE_SUM_AND_DIFFERENCE(DST1, DST2, T0, T5) \
	MINUS_PRODUCT(T4, T4, P_SQUARED, T2)         \
	MINUS_PRODUCT(T1, T3, P_SQUARED, T1)         \
	TIMES(T0, SCALE_Q, T4)                       \
	TIMES(T5, Q_SCALE_Q, T1)                     \
	STORE_SUM_AND_DIFFERENCE(DST3, DST4, T0, T5) \
	LOAD(T0, SRC0)                               \
	MINUS_PRODUCT(T0, T2, P_SQUARED, T0)         \
	MINUS_PRODUCT(T0, T4, Q_SQUARED, T0)         \
	TIMES(T0, SCALE_ZERO, T0)                    \
	STORE(DST0, T0)                              \
	LOAD(T5, SRC5)                               \
	MINUS_PRODUCT(T5, T5, P_SQUARED, T3)         \
	MINUS_PRODUCT(T5, T5, Q_SQUARED, T1)         \
	STORE(DST5, T5)

// EVALUATE stores the values of T0 + odd·x + T2·x² at x = ±point.
#define EVALUATE(plus, minus, point, squared, odd) \
	PLUS_PRODUCT(T4, T0, squared, T2) \
	TIMES(T5, point, odd)             \
	STORE_SUM_AND_DIFFERENCE(plus, minus, T4, T5)

#define WEIGHT_IN_ORDER(first, last) \
	LOAD(T0, first)                              \
	LOAD(T1, SRC1)                               \
	LOAD(T2, last)                               \
	STORE(DST0, T0)                              \
	EVALUATE(DST1, DST2, POINT_P, P_SQUARED, T1) \
	EVALUATE(DST3, DST4, POINT_Q, Q_SQUARED, T1) \
	STORE(DST5, T2)

#define WEIGHT WEIGHT_IN_ORDER(SRC0, SRC2)
#define FLIPPED_WEIGHT WEIGHT_IN_ORDER(SRC2, SRC0)

#define OUTPUT_GRADIENT \
	LOAD(T0, SRC0)                               \
	LOAD(T1, SRC1)                               \
	LOAD(T2, SRC2)                               \
	LOAD(T3, SRC3)                               \
	STORE(DST0, T0)                              \
	PLUS_PRODUCT(T5, T1, P_SQUARED, T3)          \
	EVALUATE(DST1, DST2, POINT_P, P_SQUARED, T5) \
	PLUS_PRODUCT(T5, T1, Q_SQUARED, T3)          \
	EVALUATE(DST3, DST4, POINT_Q, Q_SQUARED, T5) \
	STORE(DST5, T3)

// FIRST_POWERS is the common part of OUTPUT and WEIGHT_GRADIENT. It stores rows 0 and 1. It leaves p²·evenP + q²·evenQ
// in T0, oddP in T1, oddQ in T3, and row 5 of the source in T5.
#define FIRST_POWERS \
	LOAD_ROWS_1_TO_4         \
	PLUS(T0, T1, T2)         \
	MINUS(T1, T1, T2)        \
	TIMES(T1, POINT_P, T1)   \
	PLUS(T2, T3, T4)         \
	MINUS(T3, T3, T4)        \
	TIMES(T3, POINT_Q, T3)   \
	LOAD(T4, SRC0)           \
	LOAD(T5, SRC5)           \
	PLUS(T4, T4, T0)         \
	STORE_SUM(DST0, T4, T2)  \
	STORE_SUM(DST1, T1, T3)  \
	TIMES(T0, P_SQUARED, T0) \
	PLUS_PRODUCT(T0, T0, Q_SQUARED, T2)

#define OUTPUT \
	FIRST_POWERS                        \
	STORE(DST2, T0)                     \
	TIMES(T1, P_SQUARED, T1)            \
	PLUS_PRODUCT(T1, T1, Q_SQUARED, T3) \
	STORE_SUM(DST3, T1, T5)

#define WEIGHT_GRADIENT \
	FIRST_POWERS \
	STORE_SUM(DST2, T0, T5)
